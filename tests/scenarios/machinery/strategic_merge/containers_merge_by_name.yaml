# A new container comes first, in patch order. The others are kept.
resource: pods
doc: {spec: {containers: [{name: one, image: "1", args: [x]}, {name: two, image: "2"}]}}
patch: {spec: {containers: [{name: three, image: "3"}, {name: one, image: "9"}]}}
expect: {spec: {containers: [{name: three, image: "3"}, {name: one, image: "9", args: [x]}, {name: two, image: "2"}]}}

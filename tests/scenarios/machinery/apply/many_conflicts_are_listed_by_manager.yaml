# Several conflicts are reported in one message, grouped by manager.
resource: configmaps
steps:
  - {apply: {metadata: {name: m}, data: {k: "1", l: "1"}}, manager: a}
  - {apply: {metadata: {name: m}, data: {j: "1"}}, manager: b}
  - apply: {metadata: {name: m}, data: {j: "2", k: "2", l: "2"}}
    manager: c
    conflict: "Apply failed with 3 conflicts: conflicts with \"a\":\n- .data.k\n- .data.l\nconflicts with \"b\":\n- .data.j"

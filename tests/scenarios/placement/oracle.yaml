# The documented results of the Federation v1 planner. The clusters default to A, B and C; odd replicas go to any of them.
- name: 50 replicas over three equal clusters
  replicas: 50
  sorted: [17, 17, 16]
- name: C can run 6
  replicas: 50
  limits: {C: 6}
  expect: {A: 22, B: 22, C: 6}
- name: at most 20 in C while B is down
  replicas: 50
  members: {A: {}, B: {phase: Unreachable}, C: {}}
  weights: [{names: [C], weight: 1, maxReplicas: 20}, {weight: 1}]
  expect: {A: 30, C: 20}
- name: A has 20 already and nothing is moved
  replicas: 50
  held: {A: 20}
  expect: {A: 20, B: 15, C: 15}
- name: A is preferred far above the others and can run 40
  replicas: 50
  limits: {A: 40}
  weights: [{names: [A], weight: 1000000}, {weight: 1}]
  expect: {A: 40, B: 5, C: 5}
- name: at least 20 in each where there are only 50
  replicas: 50
  weights: [{weight: 1, minReplicas: 20}]
  sorted: [20, 20, 10]
- name: A weighs twice as much as B and C
  replicas: 50
  weights: [{names: [A], weight: 2}, {weight: 1}]
  sorted: [25, 13, 12]
  includes: {A: 25}
- name: A has 30, C can run 6, nothing is moved
  replicas: 50
  held: {A: 30}
  limits: {C: 6}
  expect: {A: 30, B: 14, C: 6}
# Here v1's code gave 21/23/6 and its design document 22/22/6. B has the same weight as A, so it gets no more.
- name: A has 20, C can run 6, nothing is moved
  replicas: 50
  held: {A: 20}
  limits: {C: 6}
  expect: {A: 22, B: 22, C: 6}
- name: only the named cluster gets replicas if the others have no weight
  replicas: 9
  weights: [{names: [A], weight: 1}]
  expect: {A: 9}
  passed_over: {B: the policy gives it no weight, C: the policy gives it no weight}

# A Job's spec, the exit codes of its Pods, and its final status.
#   exits: codes by completion index or "*", one per attempt; the last one repeats. "run" never exits.
#   expect: status, without times; `end` is [type, reason, message] of the last condition.

- name: enough successes complete the Job
  spec: {completions: 3, parallelism: 2}
  exits: {"*": [0]}
  expect: {succeeded: 3, end: [Complete, CompletionsReached, Reached expected number of succeeded pods]}

- name: a work queue is complete when one Pod succeeded and all have ended
  spec: {parallelism: 3}
  exits: {"*": [0]}
  expect: {succeeded: 3, end: [Complete, CompletionsReached, Reached expected number of succeeded pods]}

- name: zero completions complete immediately
  spec: {completions: 0}
  exits: {"*": [0]}
  expect: {end: [Complete, CompletionsReached, Reached expected number of succeeded pods]}

- name: exceeding the backoff limit fails the Job
  spec: {backoffLimit: 2}
  exits: {"*": [1]}
  expect: {failed: 3, end: [Failed, BackoffLimitExceeded, Job has reached the specified backoff limit]}

- name: failures within the limit are retried
  spec: {completions: 2, backoffLimit: 2}
  exits: {"*": [1, 0]}
  expect: {succeeded: 2, failed: 1, end: [Complete, CompletionsReached, Reached expected number of succeeded pods]}

- name: every index succeeds once
  spec: {completionMode: Indexed, completions: 4, parallelism: 2}
  exits: {"*": [0]}
  expect:
    succeeded: 4
    completedIndexes: 0-3
    end: [Complete, CompletionsReached, Reached expected number of succeeded pods]

- name: a failed index does not stop the others
  spec: {completionMode: Indexed, completions: 4, parallelism: 2, backoffLimitPerIndex: 1}
  exits: {"*": [0], 1: [1], 2: [1, 0]}
  expect:
    succeeded: 3
    failed: 3
    completedIndexes: 0,2,3
    failedIndexes: "1"
    end: [Failed, FailedIndexes, Job has failed indexes]

- name: the Job completes if every index succeeds within its limit
  spec: {completionMode: Indexed, completions: 2, parallelism: 2, backoffLimitPerIndex: 1}
  exits: {"*": [1, 0]}
  expect:
    succeeded: 2
    failed: 2
    completedIndexes: 0,1
    failedIndexes: ""
    end: [Complete, CompletionsReached, Reached expected number of succeeded pods]

- name: too many failed indexes fail the Job and stop the rest
  spec: {completionMode: Indexed, completions: 4, parallelism: 4, backoffLimitPerIndex: 0, maxFailedIndexes: 1}
  exits: {"*": [run], 0: [1], 2: [1]}
  expect:
    failed: 4
    failedIndexes: 0,2
    end: [Failed, MaxFailedIndexesExceeded, Job has exceeded the specified maximal number of failed indexes]

- name: an exit code in the failure policy fails the Job immediately
  spec:
    backoffLimit: 6
    podFailurePolicy:
      rules: [{action: FailJob, onExitCodes: {containerName: main, operator: In, values: [42]}}]
  exits: {"*": [42]}
  expect:
    failed: 1
    end:
      [Failed, PodFailurePolicy, Container main for pod default/POD failed with exit code 42 matching FailJob rule at index 0]

- name: a failure that is ignored does not count
  spec:
    backoffLimit: 0
    podFailurePolicy:
      rules: [{action: Ignore, onExitCodes: {operator: NotIn, values: [1, 2]}}]
  exits: {"*": [3, 3, 0]}
  expect: {succeeded: 1, end: [Complete, CompletionsReached, Reached expected number of succeeded pods]}

- name: an index that the policy fails is not retried
  spec:
    completionMode: Indexed
    completions: 2
    parallelism: 2
    backoffLimitPerIndex: 5
    podFailurePolicy:
      rules: [{action: FailIndex, onExitCodes: {operator: In, values: [42]}}]
  exits: {0: [42], 1: [1, 0]}
  expect:
    succeeded: 1
    failed: 2
    completedIndexes: "1"
    failedIndexes: "0"
    end: [Failed, FailedIndexes, Job has failed indexes]

- name: the success policy terminates running Pods
  spec:
    completionMode: Indexed
    completions: 5
    parallelism: 5
    successPolicy: {rules: [{succeededIndexes: 0-2, succeededCount: 1}]}
  exits: {"*": [run], 1: [0]}
  expect: {succeeded: 1, completedIndexes: "1", end: [Complete, SuccessPolicy, Matched rules at index 0]}

- name: the success policy can require specific indexes
  spec:
    completionMode: Indexed
    completions: 3
    parallelism: 3
    successPolicy: {rules: [{succeededCount: 3}, {succeededIndexes: "0,2"}]}
  exits: {"*": [0], 1: [run]}
  expect: {succeeded: 2, completedIndexes: "0,2", end: [Complete, SuccessPolicy, Matched rules at index 1]}

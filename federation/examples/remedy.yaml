# A cluster whose DNS fails for a minute gets no new objects and no traffic until it recovers.
apiVersion: federation.hanse.io/v1beta1
kind: ClusterRemedy
metadata: {name: names-do-not-resolve}
spec:
  when: [{condition: NamesResolve, status: "False"}]
  until: [{condition: NamesResolve, status: "True"}]
  forSeconds: 60
  taints: [{key: names-do-not-resolve, effect: NoSchedule}]
  traffic: Stop

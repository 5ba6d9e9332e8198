"""
API Priority and Fairness: decides which requests run, wait or are rejected.

`schemas` classifies requests into flows, `limits` computes the seats of each priority level, and `level` queues and
dispatches requests. `controller` keeps them in sync with the FlowSchemas and PriorityLevelConfigurations.
Source: k8s.io/apiserver, pkg/util/flowcontrol.
"""

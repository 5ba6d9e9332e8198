"""
Keep a replica of each volume of the class `replicated`. See cluster/decisions/0094-replicated-volumes.md.

    controller.py   decides for each group every second, and runs the jobs that follow from that
    groups.py       which claims are copied and promoted together
    facts.py        what a decision knows; lookout.py and fit.py find that out
    decision.py     the next records and actions; placement.py, promotion.py and condition.py are its parts
    jobs.py         starts and ends the jobs
    work.py         what the jobs share
    copying.py      keeps a replica current, and hands the volumes over to it
    takeover.py     promotes a replica whose source is silent
    following.py    finds the node with the files after a restore of etcd
    directories.py  settles the directories on the other nodes, without losing their files
    loss_notes.py   says which writes may be missing
    objects.py      makes the PersistentVolumes, Pods and claims follow the records
"""

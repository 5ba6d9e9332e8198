# Uses the modules of Ansible's collection kubernetes.core. Variables: kubeconfig, space, image and folder.
- name: Manage a Deployment
  hosts: localhost
  connection: local
  gather_facts: false
  environment:
    K8S_AUTH_KUBECONFIG: "{{ kubeconfig }}"
  vars:
    deployment:
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: managed, namespace: "{{ space }}"}
      spec:
        selector:
          matchLabels: {app: managed}
        template:
          metadata:
            labels: {app: managed}
          spec:
            terminationGracePeriodSeconds: 0
            containers:
              - {name: main, image: "{{ image }}", command: [sh, -c, "echo started; exec sleep 3600"]}
  tasks:
    - name: Create it
      kubernetes.core.k8s: {definition: "{{ deployment }}", wait: true}
      register: created
    - name: Apply the same definition
      kubernetes.core.k8s: {definition: "{{ deployment }}"}
      register: repeated
    - name: Scale it
      kubernetes.core.k8s_scale:
        {api_version: apps/v1, kind: Deployment, name: managed, namespace: "{{ space }}", replicas: 2, wait_timeout: 120}
    - name: List its Pods
      kubernetes.core.k8s_info: {kind: Pod, namespace: "{{ space }}", label_selectors: [app=managed]}
      register: listed
    - name: Choose one
      ansible.builtin.set_fact:
        pod: "{{ listed.resources[0].metadata.name }}"
        node: "{{ listed.resources[0].spec.nodeName }}"
    - name: Copy a file into it
      kubernetes.core.k8s_cp: {namespace: "{{ space }}", pod: "{{ pod }}", remote_path: /tmp/note, content: "copied\n"}
    - name: Read the file there
      kubernetes.core.k8s_exec: {namespace: "{{ space }}", pod: "{{ pod }}", command: cat /tmp/note}
      register: executed
    - name: Copy it back
      kubernetes.core.k8s_cp:
        {namespace: "{{ space }}", pod: "{{ pod }}", remote_path: /tmp/note, local_path: "{{ folder }}/note", state: from_pod}
    - name: Read its log
      kubernetes.core.k8s_log: {namespace: "{{ space }}", name: "{{ pod }}"}
      register: log
    - name: Drain and restore its Node
      block:
        - name: Evict the Deployment's Pods
          kubernetes.core.k8s_drain:
            {name: "{{ node }}", state: drain, pod_selectors: [app=managed], delete_options: {wait_timeout: 120}}
      always:
        - name: Uncordon the Node
          kubernetes.core.k8s_drain: {name: "{{ node }}", state: uncordon}
    - name: Look for the evicted Pod
      kubernetes.core.k8s_info: {kind: Pod, namespace: "{{ space }}", name: "{{ pod }}"}
      register: evicted
    - name: Check the results
      ansible.builtin.assert:
        that:
          - created is changed and repeated is not changed
          - listed.resources | length == 2
          - executed.stdout_lines == ['copied'] and executed.rc == 0
          - lookup('file', folder ~ '/note') == 'copied'
          - log.log_lines[0] == 'started'
          - evicted.resources == []

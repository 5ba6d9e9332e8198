---
# The controller manager and the scheduler use the apiserver on their own host. If that fails, they lose their lease to
# an instance on a healthy host.
control_plane_api_server: https://127.0.0.1:6443
# The port range of NodePort Services.
control_plane_node_port_range: 30000-32767
# How long a stopping apiserver keeps serving while it reports not ready. Another master takes over the virtual address
# in that time.
control_plane_handover: 4s
# Quoted arguments from the operator's settings. They come last, so they override the flags in the templates.
control_plane_apiserver_flags: "{{ hanse_settings.flags.apiserver }}"
control_plane_controller_manager_flags: "{{ hanse_settings.flags.controller_manager }}"
control_plane_scheduler_flags: "{{ hanse_settings.flags.scheduler }}"

# Settings of a Nomad client on a weft node. Copy this file to /etc/nomad.d.
client {
  cni_path       = "/opt/cni/bin"
  cni_config_dir = "/opt/cni/config"

  # weft assigns published ports from 30000 upward.
  max_dynamic_port = 29999

  reserved {
    # Ports of weft's agent.
    reserved_ports = "2377,4789,4790,7946,9477,9478"
  }
}

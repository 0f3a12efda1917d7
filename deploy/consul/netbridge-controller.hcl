# The Consul policy of the netbridge controller, for the fabric "default".

# Read all claims, node records and heartbeats.
key_prefix "netbridge/v1/default/" {
  policy = "read"
}

# Delete the claims, records and heartbeats of nodes that no longer exist.
key_prefix "netbridge/v1/default/blocks/" {
  policy = "write"
}

key_prefix "netbridge/v1/default/hosts/" {
  policy = "write"
}

key_prefix "netbridge/v1/default/nodes/k8s/" {
  policy = "write"
}

key_prefix "netbridge/v1/default/nodes/nomad/" {
  policy = "write"
}

key_prefix "netbridge/v1/default/seen/" {
  policy = "write"
}

# Publish the addresses of pods in podSubnets. No agent may write them.
key_prefix "netbridge/v1/default/pods/" {
  policy = "write"
}

# Publish the addresses that VMs keep. No agent may write them.
key_prefix "netbridge/v1/default/vms/" {
  policy = "write"
}

# Register the exported instances at this catalog node.
node "k8s-default" {
  policy = "write"
}

# Register exported services. To allow only some services, replace "" with their names. The
# controller then exports only these, and logs the others.
service_prefix "" {
  policy = "write"
}

# Read the imported instances. Consul leaves out nodes that the token cannot read, so the
# controller must be able to read all of them.
node_prefix "" {
  policy = "read"
}

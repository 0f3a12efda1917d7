# The Nomad policy of the Nomad Autoscaler (docs/scale/autoscaling.md):
#
#   nomad acl policy apply nomad-autoscaler acl.hcl
#   nomad acl token create -name nomad-autoscaler -policy nomad-autoscaler

# Nomad hides the allocations that a token may not read. The Autoscaler would take their client for empty.
namespace "*" {
  capabilities = ["read-job"]
}

# Drain and purge clients.
node {
  policy = "write"
}

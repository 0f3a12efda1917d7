# The Nomad policy of the netbridge agents on Nomad clients. Each client has the token.
# nomad-kubelet writes the client's metadata for the agent (docs/operate/credentials.md).

# Check whether the client has the CNI network, and which addresses other clients have.
node {
  policy = "read"
}

# For NetworkPolicies, find the pod of an allocation. Add this block for each Nomad namespace with pods.
namespace "default" {
  capabilities = ["read-job"]
}

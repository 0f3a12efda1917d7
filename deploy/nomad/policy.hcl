# The Nomad policy of nomad-kubelet:
#
#   nomad acl policy apply nomad-kubelet policy.hcl
#   nomad acl token create -name nomad-kubelet -policy nomad-kubelet
#
# Add a namespace block for each Nomad namespace in the configuration of nomad-kubelet.

namespace "default" {
  capabilities = [
    # List the jobs and allocations of pods, and read the event stream.
    "list-jobs",
    "read-job",
    # Register a job for each pod, and stop and purge it when the pod is deleted.
    "submit-job",
    # Restart or signal a container.
    "alloc-lifecycle",
    # Use the CSI volumes of this namespace that a PersistentVolume names (docs/storage/nomad-csi.md).
    "csi-mount-volume",
  ]

  variables {
    # Write environment variables from ConfigMaps and Secrets, and registry credentials.
    path "nomad/jobs/k8s-*" {
      capabilities = ["list", "read", "write", "destroy"]
    }
    # The same for ephemeral containers, which are separate jobs.
    path "nomad/jobs/k8sx-*" {
      capabilities = ["list", "read", "write", "destroy"]
    }
  }
}

# Connect to nomad-kubelet's agents on the Nomad clients. With this policy, a token can run
# programs as root on the clients. Do not run other jobs in this namespace.
namespace "nomad-kubelet" {
  capabilities = ["list-jobs", "read-job", "alloc-exec", "alloc-node-exec"]
}

# Say why a job of the pod network does not run on a client. This does not include their Variables.
namespace "netbridge" {
  capabilities = ["read-job"]
}

# Add this block for each Nomad host volume that a PersistentVolume uses:
#
#   host_volume "NAME" {
#     policy = "write"
#   }

# Nomad also requires this for a job with a CSI volume.
plugin {
  policy = "read"
}

# Read the capacity, health and addresses of clients. Write to their metadata the version of
# nomad-kubelet's agent, whether they are ready for pods, and whether VMs can use KVM (docs/vms/overview.md).
node {
  policy = "write"
}

# Check whether a node pool without clients exists.
node_pool "*" {
  policy = "read"
}

# `nomad-kubelet doctor` reads the settings of Nomad agents. Without this, it reports them as
# unknown.
agent {
  policy = "read"
}

# Read whether memory oversubscription is enabled. Not needed if the configuration of
# nomad-kubelet sets memoryOversubscription.
operator {
  policy = "read"
}

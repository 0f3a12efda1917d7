# Why specs fail. make conformance-docs checks that each failure has a reason, and that no reason is outdated.
# specs and failure are regular expressions of the specs' names and of the failure's text. The kind is open or sometimes
# (both with wayOut), impossible (with proof), machine or storage. sometimes means that other specs fail in each run.
# node is virtual (the default) or kubelet. reasons.go describes the fields.

- specs: '\[sig-network\] HostPort validates that there is no conflict between pods with same hostPort but different hostIP and protocol'
  node: virtual
  kind: impossible
  reason: >-
    Three pods want one hostPort: on 127.0.0.1, on the node's address, and there by UDP. A port of a client is one allocation's,
    and a hostIP is refused.
  proof: >-
    Nomad's scheduler gives a port of an address out once, whatever the protocol (NetworkIndex.UsedPorts is a bitmap of ports for
    each address, nomad/structs/network.go), and maps it for both.

- specs: '\[sig-network\] Services should .*(from ExternalName to NodePort|NodePort service)'
  kind: open
  failure: service is not reachable
  reason: >-
    The spec calls the node port at the address of the virtual node. Only regular nodes have
    [node ports](../network/outside-traffic.md#nodeport).
  wayOut: Forward node ports in nomad-kubelet's pod, which would then carry the traffic of Services.

- specs: 'HostUsers metrics should report count of started and failed user namespaced pods'
  kind: open
  failure: Count of started UserNamespaced pods should increase
  reason: >-
    The spec reads two alpha counters in the kubelet's `/metrics`. There, a virtual node has
    [the metrics of nomad-kubelet](metrics.md), and no counters of the kubelet.
  wayOut: Count the starts of pods under the kubelet's names.

- specs: 'host-volume.nomad-kubelet.io.* should concurrently access the volume and its clone'
  kind: open
  failure: is not Running
  reason: >-
    The spec starts a pod that can write to the source before the clone is made. A clone is a copy of the files, so it
    waits until its source has no writer.
  wayOut: Copy from a snapshot, which needs a file system with snapshots on the client.

- specs: 'weed.test.nomad-kubelet.io.* fsgroupchangepolicy'
  kind: storage
  failure: Expected root to equal 1000
  reason: >-
    The spec first checks that a new file gets the group of its directory. SeaweedFS ignores the setgid bit.

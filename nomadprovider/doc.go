// Package nomadprovider runs the virtual nodes, their pods and their kubelet APIs while this process is the leader.
//
// The packages below it run in different places:
//   - In the cluster, as parts of nomad-kubelet: accelerator, agents, allocs, burst, hostvolumes, kubelet, metrics, node,
//     pods, projection and stats. Begin with pods.
//   - On a Nomad client, in the agent: agent, lifecycle, podstdin, probes, vm, vmimage and vmnet.
//   - On a Nomad client, in the runtime that Docker calls: podruntime. It shares podfiles and podlogs with the agent.
//   - On both sides: agentapi, which is their protocol, and podruns, whose records it carries.
//   - In the commands for operators: doctor.
package nomadprovider

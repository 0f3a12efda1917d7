// Package devcluster starts and stops a local cluster for development and tests: a
// Kubernetes control plane, a Docker engine, Nomad agents, and
// nomad-kubelet. `nomad-kubelet dev` and `make demo` use it, too.
//
// The components are separate processes with their state in one directory. They
// keep running when the program that started them exits. Another program can find
// them by the state directory ([Open]). Several clusters can run at the same time
// if they have different directories and port bases.
//
// Each process has the state directory in its environment. So [Cluster.Down] finds
// the processes of the cluster even if their parent was killed.
package devcluster

// Package logging creates the hclog logger of a process. The log lines of klog and
// Virtual Kubelet also go to it, so that all lines have the same format.
package logging

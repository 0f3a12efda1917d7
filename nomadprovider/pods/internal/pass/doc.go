// Package pass has the input of one reconcile pass of a pod, and the questions that the controller asks about it.
package pass

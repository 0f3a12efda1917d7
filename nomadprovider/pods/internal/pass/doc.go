// Package pass decides what happens next to a pod. A [Pass] is a snapshot of all that is known of the pod, and [Decide]
// turns it into a [Verdict]. The package is pure: it has no context, clock or client, and changes nothing outside a Pass.
package pass

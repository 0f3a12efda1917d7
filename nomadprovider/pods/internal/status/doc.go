// Package status writes the status of pods, and records the events, metrics and traces that follow from its changes.
package status

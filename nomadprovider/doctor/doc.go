// Package doctor checks whether Kubernetes and Nomad are set up for virtual nodes.
//
// The result of a check is unknown if the Nomad token cannot read a setting, or if a Nomad agent does not answer.
//
// The checks change nothing. They test write permissions with dry runs.
package doctor

// Package projection provides pods with the contents of ConfigMaps and Secrets, service account tokens and downward API
// fields.
//
// It watches only the objects that pods of the virtual nodes refer to, with one watch for each object (like the
// kubelet's watch-based manager). It encodes the files of volumes and the inputs of containers for the agent. For a job
// of the first layout, it writes the values for the environment to the Nomad Variable nomad/jobs/<job>. It never puts
// values into jobs, logs or errors.
package projection

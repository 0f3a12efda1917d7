package podruntime

import "errors"

// limitProcesses limits the processes and threads of a container. A lower limit from Nomad's pids_limit stays.
func limitProcesses(spec object, limit int64) error {
	if limit <= 0 {
		return nil
	}
	linux, resources := object{}, object{}
	var pids struct {
		Limit int64 `json:"limit"`
	}
	if err := errors.Join(
		spec.get("linux", &linux), linux.get("resources", &resources), resources.get("pids", &pids),
	); err != nil {
		return err
	}
	if pids.Limit <= 0 || pids.Limit > limit {
		pids.Limit = limit
	}
	return errors.Join(resources.set("pids", pids), linux.set("resources", resources), spec.set("linux", linux))
}

// memoryLimit returns the memory limit of a container in bytes, or 0.
func memoryLimit(spec object) int64 {
	var linux struct {
		Resources struct{ Memory struct{ Limit int64 } }
	}
	_ = spec.get("linux", &linux) // runc reports the error
	return linux.Resources.Memory.Limit
}

// dropSmallMemoryLimit removes a memory limit below [runcMemory].
func dropSmallMemoryLimit(spec object) error {
	if limit := memoryLimit(spec); limit <= 0 || limit >= runcMemory {
		return nil
	}
	linux, resources := object{}, object{}
	err := errors.Join(spec.get("linux", &linux), linux.get("resources", &resources))
	delete(resources, "memory")
	return errors.Join(err, linux.set("resources", resources), spec.set("linux", linux))
}

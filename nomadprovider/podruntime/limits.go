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

// limitHelper sets the limits of a helper. The container's CPU limit stays, and so does a memory limit of at least the
// given size. The helper gets none of the container's devices.
func limitHelper(linux object, leastMemory, processes int64) error {
	resources, memory := object{}, object{}
	var limit int64
	err := errors.Join(linux.get("resources", &resources), resources.get("memory", &memory), memory.get("limit", &limit))
	memory.keep("swap", "swappiness")
	return errors.Join(err, setMemoryLimit(memory, max(limit, leastMemory)), resources.set("memory", memory),
		resources.set("pids", map[string]int64{"limit": processes}),
		resources.set("devices", []map[string]any{{"allow": false, "access": "rwm"}}), linux.set("resources", resources))
}

func setMemoryLimit(memory object, limit int64) error {
	err := memory.set("limit", limit)
	if swap := memory["swap"]; swap != nil && string(swap) != "-1" { // it includes the memory
		memory["swap"] = memory["limit"]
	}
	return err
}

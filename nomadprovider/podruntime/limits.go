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

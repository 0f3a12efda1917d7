package assume

import (
	"encoding/json"
	"regexp"
)

// The first arguments of the two plugins that Nomad starts for a task of raw_exec, exec or qemu. logmon has the task's
// logs open.
const ExecutorCommand, LogmonCommand = "executor", "logmon"

// ExecutorLog returns the path of an executor's log, from its second argument. It is empty for an invalid argument.
func ExecutorLog(argument string) string {
	var config struct{ LogFile string }
	_ = json.Unmarshal([]byte(argument), &config)
	return config.LogFile
}

// pluginLog has the name executor.out for raw_exec, and TASK-executor.out for qemu.
var pluginLog = regexp.MustCompile(`^([0-9a-f-]{36})/(?:([^/]+)/[^/]*executor\.out|alloc/logs/([^/]+)\.stdout\.\d+)$`)

// TaskOfLog returns the owner of the log of an executor, or of a task's standard output. The path is relative to the
// client's alloc_dir.
func TaskOfLog(path string) (allocation, task string, ok bool) {
	m := pluginLog.FindStringSubmatch(path)
	if m == nil {
		return "", "", false
	}
	return m[1], m[2] + m[3], true
}

// Package lognotice has the lines that mark a gap in the output of kubectl logs. docs/pods/debugging.md lists them.
package lognotice

// Notice is a line without its end.
type Notice string

const prefix = "[nomad-kubelet] "

// TimeLayout is the format of what the option timestamps puts before each line, also before a notice.
const TimeLayout = "2006-01-02T15:04:05.000000000Z07:00 "

// The notices.
const (
	Rotated  Notice = prefix + "Earlier lines were deleted by log rotation."
	Overrun  Notice = prefix + "Lines may be missing here: the log was rotated faster than it was read."
	Damaged  Notice = prefix + "Lines are missing here: the client's disk was full, or has lost power."
	DiskFull Notice = prefix + "Lines may be missing here: the client's disk was full."
	PowerCut Notice = prefix + "The last lines may be missing: the client went down before this log was complete."
	Console  Notice = prefix + "Lines may be missing here: Nomad deleted console output before the agent had read it."
	Aborted  Notice = prefix + "This output is incomplete: the stream from the client broke off. Request the log again."
)

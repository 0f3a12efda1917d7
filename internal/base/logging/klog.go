package logging

import (
	"github.com/go-logr/logr"
	"github.com/hashicorp/go-hclog"
	"k8s.io/klog/v2"
)

// Discard drops the output of klog until [New] or [Named] is called. It is for commands that print a result and have
// no log: client-go would print errors there that the command reports itself, or that are expected after Ctrl-C.
func Discard() { klog.SetLogger(logr.Discard()) }

// newLogr returns a logr.Logger for klog that writes to l.
func newLogr(l hclog.Logger) logr.Logger { return logr.New(&sink{l: l}) }

// maxVerbosity is the highest klog verbosity that is logged. It must stay below 8: at that verbosity, client-go logs
// the bodies of requests, which contain the values of Secrets.
const maxVerbosity = 5

// verbosity returns the highest klog verbosity that is still logged at the given level.
func verbosity(l hclog.Level) int {
	for v := maxVerbosity; v > 0; v-- {
		if level(v) >= l {
			return v
		}
	}
	return 0
}

type sink struct{ l hclog.Logger }

var _ logr.LogSink = (*sink)(nil)

func (s *sink) Init(logr.RuntimeInfo) {}

// Enabled reports whether messages with verbosity v are logged.
func (s *sink) Enabled(v int) bool { return v <= maxVerbosity && level(v) >= s.l.GetLevel() }

func (s *sink) Info(v int, msg string, kv ...any) { s.l.Log(level(v), msg, kv...) }

func (s *sink) Error(err error, msg string, kv ...any) {
	s.l.Error(msg, append([]any{"error", err}, kv...)...)
}

func (s *sink) WithValues(kv ...any) logr.LogSink { return &sink{l: s.l.With(kv...)} }
func (s *sink) WithName(name string) logr.LogSink { return &sink{l: s.l.Named(name)} }

// level converts a klog verbosity to an hclog level: 0 is info, 1 to 4 are debug, and 5 or more is trace.
func level(v int) hclog.Level {
	switch {
	case v <= 0:
		return hclog.Info
	case v <= 4:
		return hclog.Debug
	default:
		return hclog.Trace
	}
}

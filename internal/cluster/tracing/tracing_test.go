package tracing

import (
	"strings"
	"testing"
)

func TestEnvironment(t *testing.T) {
	const endpoint = "EXPORTER_OTLP_ENDPOINT=http://localhost:1 "
	for env, want := range map[string]string{
		"":                                       "off",
		endpoint:                                 "on",
		"TRACES_EXPORTER=otlp":                   "on",
		"TRACES_EXPORTER=zipkin":                 "error",
		endpoint + "SDK_DISABLED=TRUE":           "off",
		endpoint + "TRACES_EXPORTER=none":        "off",
		endpoint + "EXPORTER_OTLP_PROTOCOL=grpc": "on",
		endpoint + "EXPORTER_OTLP_TRACES_PROTOCOL=http/json": "error",
	} {
		t.Run(env, func(t *testing.T) {
			for setting := range strings.FieldsSeq(env) {
				key, value, _ := strings.Cut(setting, "=")
				t.Setenv("OTEL_"+key, value)
			}
			exporter, err := newExporter(t.Context())
			if (exporter != nil) != (want == "on") || (err != nil) != (want == "error") {
				t.Errorf("got %v and error %v, want %s", exporter, err, want)
			}
		})
	}
}

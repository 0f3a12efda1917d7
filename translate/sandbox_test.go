package translate

import (
	"errors"
	"strings"
	"testing"
)

func TestSandboxHasNoEphemeralContainers(t *testing.T) {
	pod, in := readCase(t, "testdata/sandbox")
	_, err := EphemeralJob(pod, "debugger", runningAs("c"), in)
	if !errors.As(err, new(*RejectedError)) || !strings.Contains(err.Error(), "use kubectl exec") {
		t.Errorf("got error %v, want a rejection", err)
	}
}

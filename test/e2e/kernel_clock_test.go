package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The clock of a VM pod returns to the client's from both sides.
//
//test:lane test-vm-pods
func TestKernelFollowsClock(t *testing.T) {
	t.Parallel()
	p := await(t, kube, create(t, kube, namespace(t, kube), pod("p", idle, allRights)), kernelStart, "ready", ready)
	for _, shift := range []int{3600, -3600} {
		shellIn(t, p, fmt.Sprintf("date -s @$(($(date +%%s) + %d))", shift))
		eventually(t, time.Minute, "the pod has the client's time", func() error {
			before := time.Now().Unix()
			got, err := strconv.ParseInt(strings.TrimSpace(shellIn(t, p, "date +%s")), 10, 64)
			if after := time.Now().Unix(); err != nil || got < before-1 || got > after {
				return fmt.Errorf("got %d between %d and %d (error: %v)", got, before, after, err)
			}
			return nil
		})
	}
}

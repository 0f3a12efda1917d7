package vm

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// With --timeout=0 and no leader, nothing else ends the clean-up after a failed order.
func TestCleanUpEndsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := cleanUpContext(t.Context())
		defer cancel()
		time.Sleep(cleanUpPatience + time.Second)
		if ctx.Err() == nil {
			t.Error("the clean-up goes on")
		}
	})
}

func TestCreationEndsOnlyAfterItsCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		command, interrupt := context.WithCancel(t.Context())
		ctx, cancel := creationContext(command)
		defer cancel()
		time.Sleep(time.Hour)
		interrupt()
		time.Sleep(cleanUpPatience - time.Second)
		if ctx.Err() != nil {
			t.Error("the creation has ended early")
		}
		time.Sleep(2 * time.Second)
		if ctx.Err() == nil {
			t.Error("the creation goes on")
		}
	})
}

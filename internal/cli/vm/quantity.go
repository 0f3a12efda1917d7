package vm

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"
)

// A quantity is a flag with an amount of Kubernetes.
type quantity struct {
	resource.Quantity
	// bytes is true if a number without a unit is a slip.
	bytes bool
}

func (q *quantity) Type() string { return "quantity" }

func (q *quantity) Set(text string) (err error) {
	if len(text) > 20 || strings.ContainsAny(text, "eE") { // a large exponent takes hours
		return errors.New("use a number with a unit, such as 2Gi")
	}
	q.Quantity, err = resource.ParseQuantity(text)
	switch {
	case !q.bytes && (err != nil || q.Sign() <= 0 || q.Value() > 255):
		return errors.New("use a number of CPUs up to 255, such as 2, or 500m for half of one")
	case q.bytes && (err != nil || q.Value() < 1<<20):
		return errors.New("use a number with the unit Mi, Gi or Ti, such as 2Gi")
	}
	return nil
}

func (z *size) bind(flags *pflag.FlagSet, cpus, memory, disk string) {
	z.memory.bytes, z.disk.bytes = true, true
	flags.Var(&z.cpus, "cpus", "CPUs to reserve; the guest has them rounded up"+cpus)
	flags.Var(&z.memory, "memory", "memory of the guest"+memory)
	flags.Var(&z.disk, "disk", "size of the root disk"+disk)
}

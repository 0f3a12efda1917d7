package vm

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
)

const mebibyte = 1 << 20

// A quantity is a flag with an amount of Kubernetes.
type quantity struct {
	resource.Quantity
	// least and most are in bytes. They are 0 for CPUs.
	least, most int64
}

func (q *quantity) Type() string { return "quantity" }

func (q *quantity) Set(text string) (err error) {
	if len(text) > 20 || strings.ContainsAny(text, "eE") { // a large exponent takes hours
		return errors.New("use a number with a unit, such as 2Gi")
	}
	q.Quantity, err = resource.ParseQuantity(text)
	switch bytes := q.most > 0; {
	case !bytes && (err != nil || q.Sign() <= 0 || q.CmpInt64(255) > 0):
		return errors.New("use a number of CPUs up to 255, such as 2, or 500m for half of one")
	case !bytes:
	case err != nil || q.CmpInt64(mebibyte) < 0: // the unit is missing
		return errors.New("use a number with the unit Mi, Gi or Ti, such as 2Gi")
	case q.CmpInt64(q.least) < 0 || q.CmpInt64(q.most) > 0:
		return fmt.Errorf("use at least %s and at most %s", roundUp(q.least, 1), roundUp(q.most, 1))
	case q.CmpInt64(q.Value()) != 0: // Kubernetes would show 1.1Gi in thousandths of a byte
		q.Quantity = *roundUp(q.Value(), mebibyte)
	}
	return nil
}

// roundUp returns a number of bytes as a multiple of a unit.
func roundUp(bytes, unit int64) *resource.Quantity {
	return resource.NewQuantity((bytes+unit-1)/unit*unit, resource.BinarySI)
}

func (z *size) bind(flags *pflag.FlagSet, cpus, memory, disk string) {
	z.memory.least, z.memory.most = vmlimits.LeastMemoryMB*mebibyte, vmlimits.MostMemoryMB*mebibyte
	z.disk.least, z.disk.most = mebibyte, volumesize.Largest
	flags.Var(&z.cpus, "cpus", "CPUs to reserve; the guest has them rounded up"+cpus)
	flags.Var(&z.memory, "memory", "memory of the guest"+memory)
	flags.Var(&z.disk, "disk", "size of the root disk"+disk)
}

package nomadwatch

import (
	"net/url"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// block is a service block as the job declares it, so its texts can have variables. They can also have secrets, and
// must reach no error, log or [State].
type block struct {
	Name, Provider, PortLabel string
	Tags, CanaryTags          []string
	// TaskName is the task in the results of its checks. A block of the group can name one, too.
	TaskName string
	Checks   []assume.CheckSettings

	// group and task are where the block stands.
	group, task string
}

// readBlocks returns the blocks of an allocation that can have the name service. It decodes nothing else of the job.
func readBlocks(nomad *api.Client, allocation, service string, q *api.QueryOptions) ([]*block, error) {
	type parent struct {
		Name     string
		Services []*block
	}
	var a struct {
		TaskGroup string
		Job       struct {
			TaskGroups []struct {
				parent
				Tasks []parent
			}
		}
	}
	if _, err := nomad.Raw().Query("/v1/allocation/"+url.PathEscape(allocation), &a, q); err != nil {
		return nil, err
	}
	var blocks []*block
	for _, g := range a.Job.TaskGroups {
		if g.Name != a.TaskGroup {
			continue
		}
		for _, task := range append(g.Tasks, parent{Services: g.Services}) {
			for _, b := range task.Services {
				if b.Provider == "nomad" && canBecome(b.Name, service) {
					b.group, b.task = g.Name, task.Name
					blocks = append(blocks, b)
				}
			}
		}
	}
	return blocks, nil
}

// blocksOf returns the blocks that a registration can come from. There are several only if variables hide the
// difference, because Nomad allows a name and a port only once in a task or group.
func blocksOf(reg *api.ServiceRegistration, blocks []*block) []*block {
	blocks = prefer(blocks, func(b *block) bool {
		return canBecome(assume.RegistrationID(reg.AllocID, b.group, b.task, reg.ServiceName, b.PortLabel), reg.ID)
	})
	blocks = prefer(blocks, func(b *block) bool { return b.Name == reg.ServiceName })
	return prefer(blocks, func(b *block) bool {
		return slices.EqualFunc(b.Tags, reg.Tags, canBecome) ||
			len(b.CanaryTags) > 0 && slices.EqualFunc(b.CanaryTags, reg.Tags, canBecome)
	})
}

// prefer returns the candidates that pass a test, or all if none does. So if another version of Nomad makes its IDs
// differently, only the distinction is lost.
func prefer[T any](candidates []T, test func(T) bool) []T {
	if len(candidates) < 2 {
		return candidates
	}
	if passed := slices.DeleteFunc(slices.Clone(candidates), func(c T) bool { return !test(c) }); len(passed) > 0 {
		return passed
	}
	return candidates
}

// canBecome reports whether replacing some or all variables of declared can give text.
func canBecome(declared, text string) bool {
	if !strings.Contains(declared, "${") {
		return declared == text
	}
	literals, variables := splitAtVariables(declared)
	_, left := splitAtVariables(text)
	if slices.ContainsFunc(left, func(v string) bool { return !slices.Contains(variables, v) }) {
		return false
	}
	text, ok := strings.CutPrefix(text, literals[0])
	for i := 1; ok && i < len(literals)-1; i++ {
		_, text, ok = strings.Cut(text, literals[i])
	}
	return ok && strings.HasSuffix(text, literals[len(literals)-1])
}

// splitAtVariables returns the variables of a text, and the parts before, between and after them.
func splitAtVariables(text string) (literals, variables []string) {
	for {
		before, rest, found := strings.Cut(text, "${")
		literals = append(literals, before)
		if !found {
			return literals, variables
		}
		var name string
		name, text, _ = strings.Cut(rest, "}")
		variables = append(variables, name)
	}
}

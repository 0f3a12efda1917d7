package nodelabels

import (
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// RuntimePrefix and the name of a RuntimeClass are a label that is "true" if a client of the Node can run its pods, and
// otherwise "false".
const RuntimePrefix = "runtime." + translate.Domain + "/"

// Runtime returns the label of a RuntimeClass. ok is false without a class, and if its name is too long for a label.
func Runtime(class string) (key string, ok bool) {
	key = RuntimePrefix + class
	return key, len(validation.IsQualifiedName(key)) == 0
}

package translate

import (
	"cmp"
	"encoding/json"
	"maps"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dockerlog"
)

// jsonDriver is Docker's default log driver. It replaces the bytes that are not UTF-8.
const jsonDriver = "json-file"

// logging returns the docker driver's setting of this name. kubectl logs reads the files of that log driver. local is
// true if that needs [agentversion.LocalLogs]. own is the operator's setting, or nil.
func logging(own any, node *NodeProfile) (setting any, local bool) {
	options := map[string]any{"max-file": "2", "max-size": "25m"} // a kubelet's 50 MB in all
	sizes, onlySizes := logSizes(own)
	maps.Copy(options, sizes)
	if agentversion.Version(cmp.Or(node.Agent, node.NewestAgent)).Lacks(agentversion.LocalLogs) || !onlySizes {
		if fields, _ := block(own); own != nil && fields["type"] != dockerlog.Driver && fields["driver"] != dockerlog.Driver {
			return own, false
		}
		delete(options, "compress")
		return []map[string]any{{"type": jsonDriver, "config": []map[string]any{options}}}, false
	}
	options["compress"] = "false" // nothing here could read the older file
	return []map[string]any{{"type": dockerlog.Driver, "config": []map[string]any{options}}}, true
}

// logSizes returns the options of the operator's logging. ok is false if that asks for what only another log driver
// does, such as labels in each line.
func logSizes(own any) (options map[string]any, ok bool) {
	logging, ok := block(own)
	for key, value := range logging {
		switch key {
		case "type", "driver":
			ok = ok && (value == jsonDriver || value == dockerlog.Driver)
		case "config":
			var isBlock bool
			options, isBlock = block(value)
			ok = ok && isBlock
		default:
			ok = false
		}
	}
	for key := range options {
		ok = ok && (key == "max-size" || key == "max-file" || key == "compress" || key == "mode" || key == "max-buffer-size")
	}
	return options, ok
}

// block reads a block of a driver's configuration. Nomad takes an object, or a list with one.
func block(value any) (fields map[string]any, ok bool) {
	data, err := json.Marshal(value)
	var list []map[string]any
	if json.Unmarshal(data, &list) == nil && len(list) == 1 {
		return list[0], true
	}
	ok = err == nil && json.Unmarshal(data, &fields) == nil
	return fields, ok
}

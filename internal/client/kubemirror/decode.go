package kubemirror

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
)

// maxStructs bounds the memory for decoding one object. Three bytes of JSON can become a struct of 50.
const maxStructs = 200_000

// object is an object of the API server, which is not decoded yet.
type object struct {
	Metadata struct{ Namespace, Name, ResourceVersion string }
	text     []byte
}

func (o *object) UnmarshalJSON(text []byte) error {
	type plain object
	o.text = bytes.Clone(text)
	return json.Unmarshal(text, (*plain)(o))
}

func (o *object) space() string { return cmp.Or(o.Metadata.Namespace, o.Metadata.Name) }

func (m *Mirror[O, P]) trim(o *object) (it item[P], err error) {
	if bytes.Count(o.text, []byte("{")) > maxStructs {
		return item[P]{new(P), m.Budget}, nil
	}
	decoded := new(O)
	if err = json.Unmarshal(o.text, decoded); err == nil {
		it.part, it.bytes = m.Trim(decoded)
	}
	return it, err
}

// decodeList calls each for one object at a time, until it returns an error. client-go would decode the whole list
// first. Pages are no way out: the API server's cache does not serve them, so each client would read from etcd.
func decodeList(body io.Reader, each func(*object) error) (version string, err error) {
	var list object
	in := json.NewDecoder(body)
	_, err = in.Token() // {
	for err == nil && in.More() {
		var key json.Token
		switch key, err = in.Token(); key {
		case "metadata":
			err = in.Decode(&list.Metadata)
		case "items":
			err = decodeItems(in, each)
		default:
			err = cmp.Or(err, in.Decode(&json.RawMessage{}))
		}
	}
	if err == nil {
		_, err = in.Token() // }, which an answer that is cut off lacks
	}
	return list.Metadata.ResourceVersion, err
}

func decodeItems(in *json.Decoder, each func(*object) error) error {
	if start, err := in.Token(); start == nil { // [, or null
		return err
	}
	for in.More() {
		o := &object{}
		if err := in.Decode(o); err != nil {
			return err
		}
		if err := each(o); err != nil {
			return err
		}
	}
	_, err := in.Token() // ]
	return err
}

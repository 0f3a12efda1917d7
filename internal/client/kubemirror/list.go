package kubemirror

import (
	"cmp"
	"encoding/json"
	"io"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// decodeList calls each for one object at a time, until it returns an error. client-go would decode the whole list
// first. Pages are no way out: the API server's cache does not serve them, so each client would read from etcd.
func decodeList[O any](body io.Reader, each func(*O) error) (meta metav1.ListMeta, err error) {
	in := json.NewDecoder(body)
	_, err = in.Token() // {
	for err == nil && in.More() {
		var key json.Token
		switch key, err = in.Token(); key {
		case "metadata":
			err = in.Decode(&meta)
		case "items":
			err = decodeItems(in, each)
		default:
			err = cmp.Or(err, in.Decode(&json.RawMessage{}))
		}
	}
	if err == nil {
		_, err = in.Token() // }, which an answer that is cut off lacks
	}
	return meta, err
}

func decodeItems[O any](in *json.Decoder, each func(*O) error) error {
	if start, err := in.Token(); start == nil { // [, or null
		return err
	}
	for in.More() {
		object := new(O)
		if err := in.Decode(object); err != nil {
			return err
		}
		if err := each(object); err != nil {
			return err
		}
	}
	_, err := in.Token() // ]
	return err
}

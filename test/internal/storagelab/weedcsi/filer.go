package weedcsi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/netip"
)

// Filer is the file server of SeaweedFS. Its gRPC port follows its HTTP port.
type Filer struct{ Address netip.AddrPort }

// content is the subdirectory of a volume that pods see. weed mount does not store the owner and mode of its root.
const content = "content"

func volumePath(handle string) string { return "/volumes/" + handle }

func filePath(handle, name string) string { return volumePath(handle) + "/" + content + "/" + name }

// CreateVolume creates an empty volume, unless it exists. Every user can write to it.
func (f Filer) CreateVolume(ctx context.Context, handle string) error {
	if _, err := f.call(ctx, http.MethodPost, filePath(handle, "")+"?mode=0777", nil); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// DeleteVolume deletes a volume with its files, if it exists.
func (f Filer) DeleteVolume(ctx context.Context, handle string) error {
	_, err := f.call(ctx, http.MethodDelete, volumePath(handle)+"?recursive=true", nil)
	return err
}

// CheckVolume returns [fs.ErrNotExist] for a missing volume.
func (f Filer) CheckVolume(ctx context.Context, handle string) error {
	_, err := f.call(ctx, http.MethodGet, volumePath(handle)+"/"+content+"?metadata=true", nil)
	return err
}

// ReadFile reads a file of a volume from the server.
func (f Filer) ReadFile(ctx context.Context, handle, name string) ([]byte, error) {
	return f.call(ctx, http.MethodGet, filePath(handle, name), nil)
}

// WriteFile writes a file of a volume on the server. It belongs to root, and has mode 0644.
func (f Filer) WriteFile(ctx context.Context, handle, name string, data []byte) error {
	_, err := f.call(ctx, http.MethodPut, filePath(handle, name)+"?mode=0644", data)
	return err
}

// direct ignores the proxy of the environment.
var direct = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func (f Filer) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+f.Address.String()+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := direct.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		err = fs.ErrNotExist
	case resp.StatusCode == http.StatusConflict:
		err = fs.ErrExist
	case resp.StatusCode >= http.StatusMultipleChoices:
		err = fmt.Errorf("%s: %s", resp.Status, data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, req.URL.Path, err)
	}
	return data, nil
}

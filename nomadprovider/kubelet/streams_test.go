package kubelet

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

func TestStreamsOfANamespaceAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newStreams().wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("follow") {
				<-r.Context().Done()
			}
		}))
		ctx, hangUp := context.WithCancel(t.Context())
		defer hangUp()
		get := func(path string) int {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
			return w.Code
		}
		want := func(path string, status int) {
			if synctest.Wait(); get(path) != status {
				t.Errorf("%s: got %d, want %d", path, get(path), status)
			}
		}
		for range maxStreamsEach {
			go get("/containerLogs/flood/p/c?follow")
		}
		for _, route := range podRoutes {
			want("/"+route+"/flood/p/c", http.StatusTooManyRequests)
			want("/"+route+"/shop/p/c", http.StatusOK)
		}
		hangUp()
		want("/exec/flood/p/c", http.StatusOK)
	})
}

package main

import (
	"cmp"
	_ "embed"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/leatlog/leat"
)

//go:embed live.html
var page string

func servePage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fmt.Fprint(w, page)
}

// serveEvents sends an order as server-sent events. An event's id is its version, so a browser that reconnects
// continues where it stopped, and the server keeps no state for it.
func (s *shop) serveEvents(w http.ResponseWriter, r *http.Request) {
	after, err := strconv.ParseUint(cmp.Or(r.Header.Get("Last-Event-ID"), "0"), 10, 62)
	if err != nil {
		http.Error(w, "Last-Event-ID must be a version", http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	err = s.follow(w, r, int64(after))
	if _, ahead := errors.AsType[*leat.VersionError](err); ahead {
		// The browser has events that the Log lacks, as after a restore. An error status would stop it permanently, so start again.
		fmt.Fprint(w, "id: 0\nevent: reset\ndata: null\n\n")
		err = s.follow(w, r, 0)
	}
	logFailure(r, err)
}

// follow sends the events after a version, until the request ends or fails.
func (s *shop) follow(w http.ResponseWriter, r *http.Request, after int64) error {
	response := http.NewResponseController(w)
	if err := response.Flush(); err != nil {
		return err
	}
	for e, err := range s.orders.Follow(r.Context(), orderKey(r), after) {
		if err != nil {
			return err
		}
		if e.Tombstone {
			fmt.Fprintf(w, "id: %d\nevent: deleted\ndata: null\n\n", e.Key.Version)
		} else {
			data, err := json.Marshal(entryOf(e)) // escapes line breaks, so a note cannot end the event
			if err != nil {
				return err
			}
			fmt.Fprintf(w, "id: %d\nevent: change\ndata: %s\n\n", e.Key.Version, data)
		}
		if err := response.Flush(); err != nil {
			return err
		}
	}
	return nil
}

package console_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
)

// This example mounts the console under a path of the program's mux, behind middleware that
// authorizes requests.
func ExampleNew() {
	log, err := leat.Open(context.Background(), leat.Config{InMemory: true})
	if err != nil {
		panic(err)
	}
	defer log.Close()
	pages, err := console.New(log, console.ReadOnly())
	if err != nil {
		panic(err)
	}
	defer pages.Close()

	operator := false // stands in for the program's own session check
	mux := http.NewServeMux()
	mux.HandleFunc("/log/", func(w http.ResponseWriter, r *http.Request) {
		if !operator {
			http.Error(w, "for operators only", http.StatusForbidden)
			return
		}
		pages.ServeHTTP(w, r)
	})

	for _, operator = range []bool{false, true} {
		response := httptest.NewRecorder()
		mux.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/log/topics", nil))
		fmt.Println(response.Code)
	}
	// Output:
	// 403
	// 200
}

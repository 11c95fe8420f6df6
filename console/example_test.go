package console_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
)

// The console below a path of the program's own mux, behind a middleware that decides who gets in.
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

	operator := false // what the program's own sessions would say
	mux := http.NewServeMux()
	mux.HandleFunc("/log/", func(w http.ResponseWriter, r *http.Request) {
		if !operator {
			http.Error(w, "for operators only", http.StatusForbidden)
			return
		}
		pages.ServeHTTP(w, r)
	})

	for _, operator = range []bool{false, true} {
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/log/topics", nil))
		fmt.Println(answer.Code)
	}
	// Output:
	// 403
	// 200
}

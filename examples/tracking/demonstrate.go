package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
)

// demonstrate prints the responses to a few requests, and fails at an unexpected status.
func demonstrate(service http.Handler) error {
	const order = "/customers/ada/orders/1"
	for _, step := range []struct {
		method, path, key, body string
		want                    int
	}{
		{"POST", order, "a", `{"Status":"placed","Cents":1999}`, http.StatusOK},
		{"POST", order, "a", `{"Status":"placed","Cents":1999}`, http.StatusOK}, // a retry stores nothing
		{"POST", order, "b", `{"Status":"shipped","Note":"by bicycle"}`, http.StatusOK},
		{"GET", order, "", "", http.StatusOK},
		{"GET", "/totals", "", "", http.StatusOK},
		{"DELETE", "/customers/ada", "", "", http.StatusOK},
		{"GET", order, "", "", http.StatusNotFound},
	} {
		request := httptest.NewRequest(step.method, step.path, strings.NewReader(step.body))
		request.Header.Set("Idempotency-Key", step.key)
		response := httptest.NewRecorder()
		service.ServeHTTP(response, request)
		fmt.Printf("tracking: %s %s: %s", step.method, step.path, response.Body)
		if response.Code != step.want {
			return fmt.Errorf("the status is %d, want %d", response.Code, step.want)
		}
	}
	return nil
}

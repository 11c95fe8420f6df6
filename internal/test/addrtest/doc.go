// Package addrtest provides listen addresses for tests that must know them in advance.
package addrtest

// Package access decides who may do what: who a client is, which rules there are for it, and how
// much it may use. It reads what is stored from the configs of a Log, and knows no connection.
package access

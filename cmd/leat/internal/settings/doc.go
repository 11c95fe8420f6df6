// Package settings reads what users write to configure a command: flag values, variables, YAML and properties files, JAAS
// configs, and the files of secrets and TLS. It knows which of Kafka's properties concern security. Package serve gives the
// settings of a broker their meaning.
package settings

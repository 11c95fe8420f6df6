// Package archtest enforces the module's import rules: packages import only from lower layers, and
// each heavy dependency is confined to one package.
//
// The package contains only a test, which reads the output of go list. The rules are tables in
// rules_test.go. A package missing from them fails the test, so its layer is decided when it is
// created.
//
// The rules let a layer be tested and replaced in isolation, and let Pebble or dragonboat be
// upgraded by changing one package. A package that needs something from a higher layer declares a
// small interface and has it injected.
package archtest

// Package deploy tests the files in this directory and the release configuration, without a
// container engine. The package contains only tests. They need Linux, and run only under
// "make check-deploy"; a test is skipped if a program that it needs is missing.
package deploy

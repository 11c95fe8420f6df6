package main

import "path/filepath"

// jvm is the java command, tuned for low memory use and fast startup.
var jvm = []string{"java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:CICompilerCount=1", "--enable-native-access=ALL-UNNAMED"}

// maven runs Maven goals in a project directory and caches the downloaded jars, so that a source
// change needs no network.
func (w *workspace) maven(dir string, goals ...string) error {
	if err := w.apt("mvn", "maven"); err != nil {
		return err
	}
	args := []string{"mvn", "-B", "-ntp", "-q", "-Dmaven.repo.local=" + w.cached("m2"), "-DincludeScope=runtime", "-DoutputDirectory=" + w.cached(dir, "lib")}
	return w.execute(w.path(dir), append(args, goals...)...)
}

func javaProgram(w *workspace) error {
	return w.once("java", []string{w.path("java")}, func() error {
		return w.maven("java", "compile", "dependency:copy-dependencies")
	})
}

func java(w *workspace) []string { return javaClass(w, "Main") }

// javaClass returns the command that runs a class of the Java program.
func javaClass(w *workspace, class string) []string {
	path := w.cached("java", "classes") + string(filepath.ListSeparator) + filepath.Join(w.cached("java", "lib"), "*")
	return append(append([]string{}, jvm...), "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", path, class)
}

func consoleTools(w *workspace) error {
	return w.once("tools", []string{w.path("tools", "pom.xml")}, func() error {
		return w.maven("tools", "dependency:copy-dependencies")
	})
}

func script(path ...string) func(*workspace) []string {
	return func(w *workspace) []string { return []string{"bash", w.path(path...)} }
}

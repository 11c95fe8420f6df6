package main

// kcat installs Debian's kcat, with the librdkafka of that Debian release.
func kcat(w *workspace) error { return w.apt("kcat", "kcat") }

// phpWithLibrdkafka installs PHP and librdkafka. PHP's FFI replaces the Kafka extension, which
// Debian lacks.
func phpWithLibrdkafka(w *workspace) error {
	if err := w.apt("php", "php-cli"); err != nil {
		return err
	}
	if err := w.execute(w.dir, "php", "-d", "ffi.enable=1", "-r", `FFI::cdef("", "librdkafka.so.1");`); err == nil {
		return nil
	}
	return w.apt("librdkafka.so.1", "librdkafka1") // not a command name, so apt always treats it as missing
}

func php(w *workspace) []string {
	return []string{"php", "-d", "ffi.enable=1", w.path("php", "main.php")}
}

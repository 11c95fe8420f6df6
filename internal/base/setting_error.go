package base

// SettingError marks an error that lasts until a setting is changed, so that a supervisor does not
// retry it. It keeps the text of Err.
type SettingError struct{ Err error }

func (e *SettingError) Error() string { return e.Err.Error() }
func (e *SettingError) Unwrap() error { return e.Err }

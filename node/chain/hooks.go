package chain

import (
	"errors"
	"fmt"
	"reflect"
)

// readHooks finds the functions that the App has registered with [OnAdmit] and [OnMigrate].
func (c *appCode) readHooks() error {
	admits := 0
	c.migrateFrom = map[string]func(*Context) error{}
	for _, h := range handlersOf(c.app) {
		c.admitsEmpty = c.admitsEmpty || h.admitsEmpty
		if h.admit != nil {
			admits++
		}
		if h.migrate == nil {
			continue
		}
		if _, twice := c.migrateFrom[h.from]; twice {
			return fmt.Errorf("OnMigrate is registered twice for version %s", h.from)
		}
		if h.from == c.app.CodeVersion() {
			return fmt.Errorf("OnMigrate names the application's own version %s: pass the previous version instead",
				h.from)
		}
		c.migrateFrom[h.from] = h.migrate
	}
	if admits > 1 {
		return errors.New("OnAdmit is registered twice: combine the checks in one function")
	}
	c.admit = admitHook(c.app)
	return checkMethods(c.app)
}

// checkMethods returns an error if an App has a method that looks like a hook but would never be called. Optional
// interfaces are found by type assertion, so the compiler cannot report these mistakes.
func checkMethods(app App) error {
	if renamed, ok := app.(renamedApp); ok {
		return checkMethods(renamed.App)
	}
	passed := reflect.TypeOf(app)
	pointer := passed
	if passed.Kind() != reflect.Pointer {
		pointer = reflect.PointerTo(passed)
	}
	var problems []error
	if handlersOf(app) == nil && containsHooks(reflect.ValueOf(app), maxWrappers) {
		problems = append(problems, errors.New("an OnAdmit or OnMigrate hook is never called, because the "+
			"application does not embed its Handlers: "+
			"embed the concrete application type instead of the chain.App interface"))
	}
	if _, ok := pointer.MethodByName("Admit"); ok {
		problems = append(problems, errors.New(
			"the method Admit is never called: register a function with chain.OnAdmit(admit) instead"))
	}
	if _, ok := pointer.MethodByName("Migrate"); ok {
		problems = append(problems, errors.New("the method Migrate is never called: "+
			"register a function with chain.OnMigrate(previousVersion, migrate) instead"))
	}
	callable := optionalMethods(passed)
	for i, m := range optionalMethods(pointer) {
		if m.Name != callable[i].Name {
			problems = append(problems, fmt.Errorf("the method %s is never called, because it has a pointer receiver "+
				"and the application is passed by value: use a value receiver", m.Name))
		}
	}
	return errors.Join(problems...)
}

// maxWrappers limits the recursion depth of containsHooks, because an App may contain a pointer to itself.
const maxWrappers = 16

// containsHooks reports whether v contains Handlers with [OnAdmit] or [OnMigrate]. It follows embedded fields and
// wrapped Apps. A wrapper that only forwards the methods of [App] executes the messages, but hides these hooks.
func containsHooks(v reflect.Value, depth int) bool {
	handlers := reflect.TypeFor[Handlers]()
	switch {
	case depth == 0 || !v.IsValid():
	case v.Type() == handlers:
		for _, h := range v.Seq2() {
			if !h.FieldByName("admit").IsNil() || !h.FieldByName("migrate").IsNil() ||
				h.FieldByName("admitsEmpty").Bool() {
				return true
			}
		}
	case v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface:
		return containsHooks(v.Elem(), depth-1)
	case v.Kind() == reflect.Struct:
		for f, field := range v.Fields() {
			follow := f.Anonymous || f.Type == handlers || f.Type.Implements(reflect.TypeFor[App]())
			if follow && containsHooks(field, depth-1) {
				return true
			}
		}
	}
	return false
}

// optionalMethods looks up the methods of an App's optional interfaces in t, including those of node.Worker and
// cli.Commander. A method that t lacks is returned with an empty name. The names are constants, because calling
// MethodByName with a variable makes the linker keep every exported method in the binary.
func optionalMethods(t reflect.Type) []reflect.Method {
	found := func(m reflect.Method, _ bool) reflect.Method { return m }
	return []reflect.Method{
		found(t.MethodByName("Query")), found(t.MethodByName("QueryTypes")),
		found(t.MethodByName("Fetch")), found(t.MethodByName("CheckResponse")),
		found(t.MethodByName("Index")), found(t.MethodByName("IndexSchema")),
		found(t.MethodByName("Messages")), found(t.MethodByName("EventTypes")),
		found(t.MethodByName("Work")), found(t.MethodByName("Commands")),
	}
}

/**
 * Loaded before test files that share a process. `node:test` follows every promise with an async hook, to know which
 * test an uncaught error belongs to. That takes up to a third of such a file's time, so the hook is left empty. An
 * uncaught error still fails the file. `describe` needs the hook, and only works while `track` has turned it on.
 */
import hooks from 'node:async_hooks';

const { createHook } = hooks;
let hook: hooks.AsyncHook | undefined;
let isTracked = false;

hooks.createHook = (callbacks) => {
  hook ??= createHook(callbacks);
  return isTracked ? hook : createHook({});
};

export function track(isOn: boolean): void {
  isTracked = isOn;
  if (isOn) hook?.enable();
  else hook?.disable();
}

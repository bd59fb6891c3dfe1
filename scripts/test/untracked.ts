/**
 * Loaded before test files that live in simulated time. `node:test` follows every promise with an
 * async hook, to know which test an uncaught error belongs to. That takes a third of such a file's time, so the hook is
 * left empty. An uncaught error still fails the file. `describe` needs the hook, and can't be used in these files.
 */
import hooks from 'node:async_hooks';

const { createHook } = hooks;
hooks.createHook = () => createHook({});

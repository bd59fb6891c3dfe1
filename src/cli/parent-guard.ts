/**
 * Loaded into each server of `gramme local`. A server stops when its parent process is gone, so none is left behind
 * when the tool is killed.
 */
const LOOK_MS = 300;

const parent = process.ppid;
setInterval(() => {
  if (process.ppid !== parent) process.kill(process.pid, 'SIGTERM');
}, LOOK_MS).unref();

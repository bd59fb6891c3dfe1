/**
 * This module is loaded into each server of `gramme local`. It stops the server when the parent process is gone, so
 * that none is left behind when the tool is killed.
 */
const LOOK_MS = 300;

const parent = process.ppid;
setInterval(() => {
  if (process.ppid !== parent) process.kill(process.pid, 'SIGTERM');
}, LOOK_MS).unref();

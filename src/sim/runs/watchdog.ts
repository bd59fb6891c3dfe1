/**
 * Ends the simulator's process when a simulated node is in an endless loop, and prints where that loop is. Such a loop
 * blocks the only thread of the simulation, so a second thread has to notice it.
 */
import { Worker } from 'node:worker_threads';
import { noteProgress, progress } from '../world/progress.ts';

/** The main thread counts as stuck when it has used this much processor time without progress, in µs. */
const STUCK_USEC = 10_000_000;
const CHECK_MS = 500;

const WATCHER = `
const { workerData: turns } = require('node:worker_threads');
const session = new (require('node:inspector').Session)();
let [seen, since] = [0, process.cpuUsage()];
const timer = setInterval(() => {
  if (turns[0] !== seen) [seen, since] = [turns[0], process.cpuUsage()];
  if (process.cpuUsage(since).user < ${STUCK_USEC}) return;
  clearInterval(timer);
  setInterval(() => {}, ${CHECK_MS});
  session.connectToMainThread();
  session.on('Debugger.paused', ({ params }) => {
    const stack = params.callFrames.map((f) => '    at ' + f.functionName + ' (line ' + (f.location.lineNumber + 1) + ')');
    require('node:fs').writeSync(1, 'seed ' + turns[1] + '  FAIL the run is in an endless loop\\n' + stack.join('\\n') + '\\n');
    process.kill(process.pid, 'SIGKILL');
  });
  session.post('Debugger.enable');
  session.post('Debugger.pause');
}, ${CHECK_MS});`;

/** Starts the watchdog, and returns the function that tells it which seed is running. */
export function startWatchdog(): (seed: number) => void {
  setInterval(noteProgress, CHECK_MS).unref();
  new Worker(WATCHER, { eval: true, workerData: progress, execArgv: [] }).unref();
  return (seed) => {
    noteProgress();
    progress[1] = seed;
  };
}

/** Shows the progress of a long command: in one line on a terminal, and now and then in a log. */
import { printProgress } from './node-options.ts';

/** How often progress is shown on a terminal and in a log, in ms. */
const SHOW_MS = 1000;
const LOG_MS = 10_000;

/** Shows the text whenever it has changed, until the result is disposed of. */
export function showProgress(textOf: () => string): Disposable {
  const { isTTY } = process.stderr;
  let shown = '';
  const show = () => {
    const text = textOf();
    if (text === shown) return;
    shown = text;
    if (isTTY) process.stderr.write(`\r${text}\x1b[K`);
    else printProgress(text);
  };
  const timer = setInterval(show, isTTY ? SHOW_MS : LOG_MS);
  return {
    [Symbol.dispose]() {
      clearInterval(timer);
      if (isTTY && shown !== '') process.stderr.write('\r\x1b[K');
      shown = '';
    },
  };
}

// Recorded replies of a real Redis, for machines without one. They are stored after the normalisers, so that they don't
// depend on the time of the recording.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import * as path from 'node:path';
import type { Reference } from './compare.ts';
import { type Protocol, play, type Target } from './play.ts';
import type { Family } from './sequence.ts';

interface Recording {
  redis: string;
  sequences: Record<string, string[]>;
}

export const NOT_RECORDED = '<not recorded: run npm run compat -- --record>';

const FOLDER = path.join(import.meta.dirname, '../../redis/recorded');

function fileOf(family: string, protocol: Protocol): string {
  return `${FOLDER}/${family}.${protocol}.json`;
}

export function recordedReference(): Reference {
  const loaded = new Map<string, Recording>();
  return {
    name: 'recorded replies',
    async transcript(family, sequence, protocol) {
      const file = fileOf(family, protocol);
      let recording = loaded.get(file);
      if (!recording) {
        recording = existsSync(file)
          ? (JSON.parse(readFileSync(file, 'utf8')) as Recording)
          : { redis: 'unknown', sequences: {} };
        loaded.set(file, recording);
      }
      const replies = recording.sequences[sequence.name];
      if (replies?.length === sequence.steps.length) return replies;
      return sequence.steps.map(() => NOT_RECORDED);
    },
  };
}

/**
 * Plays a family twice and records it. Returns steps whose replies differ between the two runs: these lack a
 * normaliser.
 */
export async function record(family: Family, protocol: Protocol, server: Target, version: string): Promise<string[]> {
  const unstable: string[] = [];
  const lines: string[] = [];
  for (const sequence of family.sequences) {
    if (sequence.only !== undefined && sequence.only !== protocol) continue;
    const first = await play(server, sequence, protocol);
    const second = await play(server, sequence, protocol);
    sequence.steps.forEach((step, i) => {
      if (first[i] !== second[i]) unstable.push(`${family.name}: ${sequence.name}: ${step.label}`);
    });
    // One line per sequence, so that a changed reply changes one line.
    lines.push(`${JSON.stringify(sequence.name)}:${asciiJson(first)}`);
  }
  writeFileSync(fileOf(family.name, protocol), `{"redis":"${version}","sequences":{\n${lines.join(',\n')}\n}}\n`);
  return unstable;
}

// Bytes are latin1 characters. They are escaped, so that the file is readable in any encoding.
function asciiJson(value: string[]): string {
  return JSON.stringify(value).replace(/[\x7f-\uffff]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

// @isolation shared
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteWriter } from '../../base/bytes.ts';
import { DefinitionRecords, readDefinitions } from './definition-records.ts';
import { type SettingEntries, writeEntries } from './setting-entries.ts';

/** Returns 2,000 saved definitions on a disk that fails while `disk.isFull` is set. */
async function manyDefinitions() {
  const meta = new Map<string, Buffer>();
  const disk = {
    isFull: false,
    writtenBytes: 0,
    getMeta: async (name: string) => meta.get(name) ?? null,
    async setMeta(name: string, value: Buffer) {
      if (disk.isFull) throw new Error('full');
      disk.writtenBytes += value.length;
      meta.set(name, value);
    },
  };
  const entries: SettingEntries = new Map();
  for (let i = 0; i < 2000; i++) entries.set(`0 ${i}`, { value: '[]', timestamp: 1, by: '' });
  const records = new DefinitionRecords(disk);
  const encodeAll = () => {
    const w = new ByteWriter();
    writeEntries(w, entries);
    return w.toBuffer();
  };
  let timestamp = 1;
  const change = (id: string, value: string | null) => {
    entries.set(id, { value, timestamp: ++timestamp, by: '' });
    records.note(id, entries.get(id)!);
    return records.saveChanges(encodeAll);
  };
  await records.saveAll(encodeAll());
  return { disk, entries, records, encodeAll, change };
}

test('a change among many definitions writes little, and is read back', async () => {
  const { disk, entries, change } = await manyDefinitions();
  disk.writtenBytes = 0;
  await change('0 new', '[]');
  await change('0 7', null);
  assert.ok(disk.writtenBytes < 100, `${disk.writtenBytes} bytes`);
  assert.deepEqual(await readDefinitions(disk), entries);
});

test('concurrent changes are all kept when the whole record is rewritten among them', async () => {
  const { disk, entries, change } = await manyDefinitions();
  await Promise.all(Array.from({ length: 600 }, (_, i) => change(`0 ${i * 5}`, i % 2 ? null : `[${i}]`)));
  assert.deepEqual(await readDefinitions(disk), entries);
});

test('recent changes do not return after the whole record has forgotten them', async () => {
  const { disk, entries, records, encodeAll, change } = await manyDefinitions();
  await change('0 gone', '[]');
  await change('0 kept', '[]');
  entries.delete('0 gone');
  await records.saveAll(encodeAll());
  assert.deepEqual(await readDefinitions(disk), entries);
});

test('a dropped definition does not return when the whole record has its earlier bytes again', async () => {
  const { disk, entries, records, encodeAll, change } = await manyDefinitions();
  await change('0 gone', '[]');
  entries.delete('0 gone');
  await records.saveAll(encodeAll());
  assert.deepEqual(await readDefinitions(disk), entries);
});

test('a change is kept although the whole record could not be written before it', async () => {
  const { disk, entries, records, encodeAll, change } = await manyDefinitions();
  disk.isFull = true;
  await assert.rejects(change('0 first', '[]'));
  await assert.rejects(records.saveAll(encodeAll()));
  disk.isFull = false;
  await change('0 second', '[]');
  assert.deepEqual(await readDefinitions(disk), entries);
});

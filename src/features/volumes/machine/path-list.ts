/** Reads and extends files that list absolute paths, one per line. */
import { readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { makeDirectoryDurably, writeDurably } from '../../../host/base/files/durable-file.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'

export const readPaths = async (file: string): Promise<string[]> =>
  (await nullIfMissing(readFile(file, 'utf8')))?.match(/^\/.*$/gm) ?? []

export async function addPaths(file: string, paths: readonly string[]): Promise<void> {
  const listed = await readPaths(file)
  if (paths.every((path) => listed.includes(path))) return
  await makeDirectoryDurably(dirname(file))
  await writeDurably(file, [...new Set([...listed, ...paths])].join('\n'))
}

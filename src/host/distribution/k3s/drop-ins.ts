/** Reads the user's drop-ins in config.yaml.d, which override muster's config.yaml, and must set no reserved keys. */
import { join } from 'node:path'
import { parse, parseDocument } from 'yaml'
import * as z from 'zod'
import { readTextOrNull } from '../../base/files/read.ts'
import { listDirectoryNames } from '../data-directory.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { reservedArgument, unreadableConfiguration } from '../kubernetes/problems/kubernetes-problems.ts'
import { reservedKey } from './user-flags.ts'

const dropInPaths = (configPath: string): string[] =>
  listDirectoryNames(`${configPath}.d`)
    .filter((name) => /\.ya?ml$/.test(name))
    .sort()
    .map((name) => join(`${configPath}.d`, name))

/** Returns the string values that the drop-ins give to a key, in the order in which k3s reads them. */
export const dropInValues = (configPath: string, key: string): string[] =>
  dropInPaths(configPath)
    .map((path) => parseDocument(readTextOrNull(path) ?? '').get(key))
    .filter((value) => typeof value === 'string')

export async function checkDropIns(configPath: string): Promise<void> {
  for (const path of dropInPaths(configPath)) {
    let keys: string[]
    try {
      keys = Object.keys(dropInSchema.parse(parse((await readIfExists(path)) ?? '')) ?? {})
    } catch (error) {
      if (error instanceof z.ZodError) {
        throw unreadableConfiguration(
          'k3s',
          path,
          'the file must be a YAML map with one key for each flag, such as `disable: traefik`',
        )
      }
      throw unreadableConfiguration(
        'k3s',
        path,
        error instanceof Error ? (error.message.split('\n')[0] ?? '') : String(error),
      )
    }

    const reservedFlag = reservedKey(keys)
    if (reservedFlag !== null) throw reservedArgument('k3s', reservedFlag, path)
  }
}

const dropInSchema = z.record(z.string(), z.unknown()).nullable()

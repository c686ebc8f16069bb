/** Checks that the user's drop-ins in config.yaml.d, which override muster's config.yaml, set no reserved keys. */
import { join } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import { listDirectoryNames } from '../data-directory.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { reservedArgument, unreadableConfiguration } from '../kubernetes/problems/kubernetes-problems.ts'
import { reservedKey } from './user-flags.ts'

export async function checkDropIns(configPath: string): Promise<void> {
  const directory = `${configPath}.d`
  for (const name of listDirectoryNames(directory).sort()) {
    if (!/\.ya?ml$/.test(name)) continue

    const path = join(directory, name)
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

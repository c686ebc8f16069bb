/**
 * Copies a restic repository's chunker parameters to another server, so that data is still deduplicated after that
 * server takes over a volume's backups. restic reads the parameters only from an existing repository, but needs just
 * its `config` and one key file. Both are small, and encrypted with the repository's password.
 */
import { hash } from 'node:crypto'
import { mkdir, mkdtempDisposable, readdir, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type RepositoryTemplate, templateSchema } from '../core/record.ts'
import type { Repository } from '../restic.ts'

/** Reads a local restic repository's `config` and one key file, which are enough to copy its chunker parameters. */
export async function readTemplate({ address }: Repository): Promise<RepositoryTemplate> {
  const [key = ''] = await readdir(join(address, 'keys'))
  return templateSchema.parse({
    config: await readFile(join(address, 'config'), 'base64'),
    key: await readFile(join(address, 'keys', key), 'base64'),
  })
}

/** Runs `use` with a temporary, empty restic repository, built from the `config` and key file in `template`. */
export async function withTemplate<T>(
  template: RepositoryTemplate,
  use: (templateRepository: Pick<Repository, 'address'>) => Promise<T>,
): Promise<T> {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'muster-restic-'))
  const key = Buffer.from(template.key, 'base64')
  await mkdir(join(directory.path, 'keys'))
  await writeFile(join(directory.path, 'keys', hash('sha256', key)), key)
  await writeFile(join(directory.path, 'config'), template.config, 'base64')

  return await use({ address: directory.path })
}

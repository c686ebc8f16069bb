/** Tests the errors of `muster snapshot import`. test/k3s/import.test.ts covers a successful import. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { encodeToken, makeToken } from '../../../../src/core/base/token.ts'
import { useDaemon } from '../../../cli/daemon.ts'
import { run } from '../../../cli/run.ts'
import { putFile } from '../../../directories.ts'

const TOKEN = encodeToken(makeToken(new Uint8Array(32).fill(7), 3, 'shop-12', null))
const lab = useDaemon()

async function importError(...files: readonly string[]): Promise<string> {
  const { directory } = lab()
  for (const file of files) {
    mkdirSync(join(directory, 'k3s', file, '..'), { recursive: true })
    writeFileSync(join(directory, 'k3s', file), '{}')
  }
  writeFileSync(join(directory, 'token'), TOKEN, { mode: 0o600 })
  const places = ['--data-dir', join(directory, 'k3s'), '--token-file', join(directory, 'token')]
  const k3s = putFile(
    join(directory, 'bin/k3s'),
    '#!/bin/sh\necho "k3s version v1.33.10+k3s1 (52978a7f)"\n',
    0o755,
  )
  const file = join(directory, 'old.backup')
  const { code, stderr } = await run(['snapshot', 'import', file, ...places, '--k3s', k3s])
  expect([code, existsSync(file), existsSync(`${file}.work`)]).toEqual([1, false, false])
  return stderr
}

it('the import of an existing k3s cluster suggests --data-dir if the data directory contains no k3s server data', async () => {
  expect(await importError()).toMatch(/there is no k3s server in .*k3s\/server\n.*--data-dir/)
})

it('importing from k3s refuses an external database, and suggests an alternative', async () => {
  const output = await importError('server/tls/server-ca.key')
  expect(output).toContain('an external database')
  expect(output).toContain('as manifests')
})

it('importing from k3s refuses to copy a SQLite database that is in use', async () => {
  await using _running = await open(putFile(join(lab().directory, 'k3s/server/db/state.db'), ''))
  expect(await importError()).toContain('only while k3s is stopped')
})

it('importing from k3s never overwrites a file', async () => {
  const file = putFile(join(lab().directory, 'old.backup'), 'an earlier import')
  const tokenFile = putFile(join(lab().directory, 'token'), TOKEN, 0o600)
  const places = ['--data-dir', lab().directory, '--token-file', tokenFile]
  expect((await run(['snapshot', 'import', file, ...places])).stderr).toContain('already exists')
  expect(readFileSync(file, 'utf8')).toBe('an earlier import')
})

it('importing from k3s refuses a k3s that muster already manages', async () => {
  const marker = { version: 1, genesis: 'a'.repeat(64), epoch: 1 }
  putFile(join(lab().directory, 'k3s/server/muster.json'), JSON.stringify(marker))
  expect(await importError('server/db/state.db')).toMatch(/already managed by muster\n.*muster snapshot save/)
})

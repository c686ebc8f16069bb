import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { createAuthority, sign } from '../../../../../lab/kubernetes/pki.ts'
import { ensureBackup } from '../../../../../src/host/distribution/k0s/backup.ts'
import { k0sPaths as k0sPlacesOf } from '../../../../../src/host/distribution/k0s/paths.ts'
import { checkTokenCanChange } from '../../../../../src/host/distribution/k3s/restored-token.ts'
import {
  removeOldVersions,
  unpackAhead,
} from '../../../../../src/host/distribution/kubernetes/binary/unpacked-versions.ts'
import { expiryWarnings } from '../../../../../src/host/distribution/kubernetes/certificates/expiry.ts'
import { clockSkew } from '../../../../../src/host/distribution/kubernetes/problems/kubernetes-problems.ts'
import {
  recordSnapshot,
  writeLastStart,
} from '../../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { pathsIn } from '../../k3s/fixtures.ts'

const DAY_MS = 24 * 60 * 60 * 1_000

const root = useEmptyDirectory()

/** Records that the machine last ran this k3s version as a server. */
async function recordStart(k3s: string): Promise<string> {
  const { state } = pathsIn(root)
  mkdirSync(state, { recursive: true })
  const started = { role: 'server', name: 'ada', revision: 0, digest: 'a'.repeat(64), target: null } as const
  await writeLastStart(state, { ...started, k3s, artefacts: [], before: [] })
  return state
}

describe('k3s certificates', () => {
  it('cause a warning with renewal instructions two months before they expire', async () => {
    const path = join(root, 'client-admin.crt')
    const { crt } = await sign(await createAuthority('ca'), { commonName: 'admin', uses: ['client'] })
    writeFileSync(path, crt)
    const warningsAfter = (days: number) =>
      expiryWarnings('server', pathsIn(root), path, Date.now() + days * DAY_MS)
    expect(await warningsAfter(0)).toEqual([])
    expect(await warningsAfter(300)).toEqual([])
    expect(await warningsAfter(310)).toMatchObject([
      {
        code: 'k3s.certificates',
        message: expect.stringContaining(' expire on '),
        hint: expect.stringContaining('muster run -- systemctl restart k3s`'),
      },
    ])
    expect(await warningsAfter(400)).toMatchObject([{ message: expect.stringContaining(' expired on ') }])
  })

  it('cause no warning before k3s has first started', async () => {
    expect(await expiryWarnings('agent', pathsIn(root), join(root, 'none.crt'))).toEqual([])
  })

  it('produce a hint to renew the certificates if expired, or to correct the clocks if not yet valid', () => {
    const output = 'x509: certificate has expired or is not yet valid: current time 2026-01-02T00:00:00Z is'
    expect(clockSkew('k3s', `${output} after 2026-01-01T00:00:00Z`).hint).toContain(
      'To renew the certificates, restart',
    )
    expect(clockSkew('k3s', `${output} before 2026-01-03T00:00:00Z`).hint).toContain('set the clocks')
  })
})

describe('a datastore backup that was made with a different k3s server token', () => {
  it('cannot be restored if the installed k3s is too old to support token rotation', async () => {
    await recordStart('v1.24.9+k3s1')
    const paths = pathsIn(root)
    writeFileSync(paths.serverToken, 'K10ab::server:own\n')
    expect(() => checkTokenCanChange(paths, 'other')).toThrow(
      expect.objectContaining({
        problem: expect.objectContaining({
          code: 'k3s.old-release',
          message: expect.stringMatching(/different token.*v1\.24\.9/),
        }),
      }),
    )
    expect(() => checkTokenCanChange(paths, 'own')).not.toThrow()
    await recordStart('v1.33.10+k3s1')
    expect(() => checkTokenCanChange(paths, 'other')).not.toThrow()
  })
})

describe('the k0s backups that muster makes before rollouts', () => {
  const SUCCEEDS =
    '#!/bin/sh\nwhile [ "$1" != --save-path ]; do shift; done\necho data >"$2/k0s_backup_1.tar.gz"\n'
  const FAILS =
    '#!/bin/sh\nwhile [ "$1" != --save-path ]; do shift; done\necho half >"$2/k0s_backup_0.part"\nexit 1\n'
  const program = (text: string): string => putFile(join(root, 'k0s'), text, 0o755)

  it('are deleted except for the newest two, while backups that a user made are kept', async () => {
    const paths = k0sPlacesOf({
      directory: root,
      runDirectory: root,
      root,
      dataDirectory: join(root, 'data'),
      binDirectory: null,
    })
    const path = process.env.PATH ?? ''
    const backUp = (name: string, text: string) => ensureBackup(name, program(text), paths, path)
    await expect(backUp('muster-1-0123abcd', FAILS)).rejects.toThrow()
    mkdirSync(join(paths.backups, 'of-a-person'))
    for (const [age, name] of ['muster-1-0123abcd', 'muster-2-0123abcd', 'muster-os-1-0123abcd'].entries()) {
      await backUp(name, SUCCEEDS)
      expect(readdirSync(join(paths.backups, name))).toEqual(['k0s_backup_1.tar.gz'])
      utimesSync(join(paths.backups, name), age, age)
    }
    await backUp('muster-3-0123abcd', SUCCEEDS)
    expect(readdirSync(paths.backups).sort()).toEqual([
      'muster-3-0123abcd',
      'muster-os-1-0123abcd',
      'of-a-person',
    ])
    expect(existsSync(join(paths.backups, 'of-a-person'))).toBe(true)
  })
})

describe('snapshots that k3s makes before rollouts', () => {
  it('are pruned to the newest two for each kind of rollout (OS and Kubernetes)', async () => {
    const made = ['muster-1', 'muster-2', 'muster-3', 'muster-os-1', 'muster-os-2', 'muster-os-3']
    const files = made.map((name) => `${name}-0123abcd-ada-1767323045`)
    for (const [age, file] of [...files, 'etcd-snapshot-ada-1', 'muster-friday'].entries()) {
      writeFileSync(join(root, file), '')
      utimesSync(join(root, file), age, age)
    }
    await recordSnapshot(root, 'muster-os-3-0123abcd', join(root, files[5] ?? ''))
    const [, second, third, , secondOs, thirdOs] = files
    const stay = [second, third, secondOs, thirdOs, 'etcd-snapshot-ada-1', 'muster-friday', 'snapshot.json']
    expect(readdirSync(root).sort()).toEqual(stay.sort())
  })
})

describe('the programs that k3s extracts into its data directory', () => {
  it('are unpacked in advance by running `k3s ctr`, which muster does only once', async () => {
    const program = putFile(join(root, 'k3s'), '#!/bin/sh\necho "$@" >> "$3/asked"; mkdir "$3/data"\n', 0o755)
    const { signal } = new AbortController()
    for (let time = 0; time < 2; time++) await unpackAhead(program, root, signal)
    expect(readFileSync(join(root, 'asked'), 'utf8')).toBe(`ctr --data-dir ${root}\n`)
  })

  it('are deleted if they are older than the previous k3s version and no process still runs them', async () => {
    const unpacked = join(root, 'data')
    const [gone = '', used = '', before = '', last = ''] = ['a', 'b', 'c', 'd'].map((digit) =>
      digit.repeat(64),
    )
    for (const name of [gone, used, before, last]) mkdirSync(join(unpacked, name, 'bin'), { recursive: true })
    symlinkSync(join(unpacked, last), join(unpacked, 'current'))
    symlinkSync(join(unpacked, before), join(unpacked, 'previous'))
    const shim = join(unpacked, used, 'bin/containerd-shim')
    copyFileSync('/bin/sleep', shim)
    const container = spawn(shim, ['600'])
    onTestFinished(() => void container.kill())
    await once(container, 'spawn')
    await removeOldVersions(root)
    expect(readdirSync(unpacked).sort()).toEqual([used, before, 'current', last, 'previous'])
    container.kill()
    await once(container, 'exit')
    await removeOldVersions(root)
    expect(readdirSync(unpacked).sort()).toEqual([before, 'current', last, 'previous'])
  })
})

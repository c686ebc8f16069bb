import { readdirSync, readFileSync, statSync } from 'node:fs'
import { beforeEach, describe, expect, it } from 'vitest'
import { recoveryKeyFor } from '../../src/cli/image/recovery-key.ts'
import type { Io } from '../../src/cli/terminal/io.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { newRecoveryKey, recoveryPair } from '../../src/host/os/encrypted-layout/recovery-key.ts'
import { type Files, TOKEN, testFiles } from '../config/config-files.ts'
import { run, Screen } from './run.ts'

let files: Files
beforeEach(() => {
  files = testFiles()
})

const saved = (top: string, muster = '') =>
  files.write('shop.yaml', `#cloud-config\nmuster: {token: ${TOKEN}, ${muster}}\n${top}`)
const read = (top: string, muster = '') => readDiskConfig(saved(top, muster), false, {})
const ON = 'disk_encryption: true\n'
const bucket = (file: string) => `backups: {s3: "https://s3.example.org/shop", s3_credentials_file: ${file}}`

describe('the recovery key for encrypted disks, which `image build` generates,', () => {
  /** Runs the key prompt. Each answer is computed from the displayed key. Null means that there is no terminal. */
  async function build(answers: ((shown: string) => string)[] | null, file?: string) {
    const stderr = new Screen()
    const shown = () => /(\w{5}-){7}\w{5}/.exec(stderr.text)?.[0] ?? ''
    const stdin = {
      isTTY: answers !== null,
      async *[Symbol.asyncIterator]() {
        yield `${answers?.shift()?.(shown()) ?? ''}\n`
      },
    }
    const io = { stdin, stderr, env: { MUSTER_CONTEXTS: files.path('home/contexts.yaml') } } as unknown as Io
    const publicHalf = await recoveryKeyFor(read(ON).config.settings, file, {
      io,
      printNote: () => undefined,
    })
    return { publicHalf, key: shown(), output: stderr.text }
  }

  it('must be retyped by the user in the first build only, and only its public key is saved', async () => {
    const mistype = (key: string) => `${key.startsWith('c') ? 'b' : 'c'}${key.slice(1)}`
    const { publicHalf, key, output } = await build([
      () => '',
      mistype,
      () => '',
      (shown) => shown.toUpperCase().replaceAll('-', ' '),
    ])
    expect(output).toContain('typing error')
    expect(publicHalf).toBe(recoveryPair(key).publicHalf)
    expect(Object.keys(JSON.parse(publicHalf))).toEqual(['kty', 'crv', 'x', 'y'])
    expect(
      readdirSync(files.path('home')).map((name) => readFileSync(files.path(`home/${name}`), 'utf8')),
    ).toEqual([publicHalf])
    expect(await build(null)).toMatchObject({ publicHalf })
  })

  it('must be confirmed by the user on a terminal, or else the build fails', async () => {
    await expect(build([])).rejects.toThrow('nothing was built')
    await expect(build(null)).rejects.toThrow('no terminal')
  })

  it('is saved to the file named by --recovery-key, or is read from that file if the file already exists', async () => {
    const { publicHalf } = await build(null, files.path('key'))
    expect(recoveryPair(readFileSync(files.path('key'), 'utf8'))).toMatchObject({ publicHalf })
    expect(statSync(files.path('key')).mode & 0o777).toBe(0o600)
    const key = newRecoveryKey()
    const ofWindows = await build(null, files.write('key', Buffer.from(`\ufeff${key}\r\n`, 'utf16le')))
    expect(ofWindows.publicHalf).toBe(recoveryPair(key).publicHalf)
    await expect(build(null, files.write('notes', 'milk'))).rejects.toThrow('recovery key is invalid')
  })
})

describe('the image setting disk_encryption', () => {
  it('must be enabled before S3 credentials may be copied into the disk image’s /oem partition', () => {
    files.write('secrets/s3', 'keys')
    expect([...read(ON, bucket('./secrets/s3')).oemFiles]).toEqual([['secrets/s3', 'keys']])
    expect(() => read('disk_encryption: no', bucket('secrets/s3'))).toThrow('not copied into the disk image')
  })

  it.each([
    ['S3 credentials at an unencrypted path', '', bucket('/etc/muster/s3'), 'which is not encrypted'],
    ['an S3 credentials path that starts with ../', '', bucket('../s3'), 'cannot have this name'],
    ['the S3 credentials path encrypted/new', '', bucket('encrypted/new'), 'cannot have this name'],
    ['a missing S3 credentials file', '', bucket('missing'), 'does not exist'],
    ['a plain-text password', 'users: [{name: anna, passwd: open}]', '', 'password of anna in clear text'],
    ['an unhashed chpasswd password', 'chpasswd: {list: "root:open"}', '', 'password of root in clear text'],
  ])('when enabled, makes the image build reject %s', (_, top, muster, words) => {
    expect(() => read(`${ON}${top}`, muster)).toThrow(words)
  })

  it.each([
    ['disk_encryption: luks', 'neither true nor false'],
    ['disk_encryption: {tpm: true, tang: ["http://a"]}', 'the one key `tang`'],
    ['disk_encryption: {tang: []}', 'names no server'],
    ['disk_encryption: {tang: [192.168.1.1]}', 'not the URL of a tang server'],
    ['disk_encryption: {tang: [{url: "http://a", thumbprint: any}]}', 'not the thumbprint'],
    ['disk_encryption: {tang: ["https://a"]}', 'needs no https'],
    ['disk_encryption:', 'is empty'],
    ['disk_encrytion: true', 'nothing reads this key'],
  ])('makes `image build` exit with 2 if the cloud-config has the invalid form `%s`', async (top, words) => {
    expect(await run(['image', 'build', saved(top)])).toMatchObject({
      code: 2,
      stderr: expect.stringContaining(words),
    })
  })

  it('is rejected by `image make` for an OS image that muster did not build', async () => {
    expect((await run(['image', 'make', 'os.tar', saved(ON)])).stderr).toContain(
      'only in images that muster builds itself',
    )
    expect((await run(['image', 'build', saved(''), '--recovery-key', files.path('key')])).stderr).toContain(
      'does not enable encryption',
    )
  })
})

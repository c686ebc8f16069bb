import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { replaceHostEntries, writeHostNames } from '../../../src/host/net/hosts-file.ts'
import { fakePrograms } from './fake-programs.ts'

const RACKS = [
  { name: 'rack-1.shop-12.muster', address: '10.86.0.1' },
  { name: 'rack-2.shop-12.muster', address: '10.86.0.2' },
]
const LINES = '10.86.0.1 rack-1.shop-12.muster # muster0\n10.86.0.2 rack-2.shop-12.muster # muster0\n'
const USUAL = '127.0.0.1\tlocalhost\n::1 localhost ip6-localhost\n'

describe('muster’s editor for /etc/hosts', () => {
  it('appends entries for the cluster’s machines, and changes nothing when run again', () => {
    const text = replaceHostEntries(USUAL, 'muster0', RACKS)
    expect(text).toBe(USUAL + LINES)
    expect(replaceHostEntries(text, 'muster0', RACKS)).toBe(text)
  })

  it('removes the entry of a machine that left the cluster, and keeps lines that a user added between muster’s entries', () => {
    const mixed = `${LINES}192.0.2.1 printer\n${LINES}`
    expect(replaceHostEntries(mixed, 'muster0', RACKS.slice(1))).toBe(
      '192.0.2.1 printer\n10.86.0.2 rack-2.shop-12.muster # muster0\n',
    )
  })

  it.each([
    ['cloud-init', '\t', '# '],
    ['Puppet', '\t', '\t# '],
    ['a Windows editor', ' ', ' # ', '\r'],
  ])('still recognises muster’s lines after %s has reformatted them', (_, gap, comment, end = '') => {
    const written = RACKS.map(({ name, address }) => `${address}${gap}${name}${comment}muster0${end}\n`)
    expect(replaceHostEntries(USUAL + written.join(''), 'muster0', RACKS)).toBe(USUAL + LINES)
    expect(replaceHostEntries(USUAL + written.join(''), 'muster0', [])).toBe(USUAL)
  })

  it('keeps the entries that another muster instance on the same machine wrote', () => {
    const other = '10.87.0.1 till.shop-13.muster # mesh1\n'
    expect(replaceHostEntries(other + LINES, 'muster0', [])).toBe(other)
  })

  it('leaves exactly the original text after adding and then removing muster’s entries', async () => {
    const line = fc.string({ unit: 'binary' }).filter((text) => !text.includes('.muster'))
    await fc.assert(
      fc.property(fc.array(line), (lines) => {
        const before = lines.map((text) => `${text}\n`).join('')
        expect(replaceHostEntries(replaceHostEntries(before, 'muster0', RACKS), 'muster0', [])).toBe(before)
      }),
      { seed: 1, numRuns: 50 },
    )
  })
})

describe('when muster writes the cluster’s machine names to /etc/hosts, the file', () => {
  let directory: string
  let path: string
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'muster-names-'))
    path = join(directory, 'hosts')
  })
  afterEach(() => rmSync(directory, { recursive: true }))
  const text = (): string => readFileSync(path, 'latin1')

  it('keeps its mode and all unrelated bytes, and no temporary file remains', async () => {
    writeFileSync(path, Buffer.from([0x23, 0xff, 0xfe, 0x0a]), { mode: 0o640 })
    expect(await writeHostNames(path, 'muster0', RACKS)).toBe(true)
    expect(text()).toBe(`#\xff\xfe\n${LINES}`)
    expect(statSync(path).mode & 0o777).toBe(0o640)
    expect(readdirSync(directory)).toEqual(['hosts'])
  })

  it('keeps a concurrent change by another program', async () => {
    writeFileSync(path, USUAL)
    const tools = mkdtempSync(join(tmpdir(), 'muster-tools-'))
    onTestFinished(() => {
      vi.unstubAllEnvs()
      rmSync(tools, { recursive: true })
    })
    // muster runs `cp` between reading and replacing the file, so a fake `cp` can inject a concurrent edit.
    const script = `#!/bin/sh\n[ -e "$0.done" ] || echo 192.0.2.1 printer >> "$2"\n: > "$0.done"\n`
    writeFileSync(join(tools, 'cp'), script, { mode: 0o755 })
    vi.stubEnv('PATH', `${tools}:${process.env.PATH}`)
    expect(await writeHostNames(path, 'muster0', RACKS)).toBe(true)
    expect(text()).toBe(`${USUAL}192.0.2.1 printer\n${LINES}`)
  })

  it('is left to another program that changes it during each of five attempts', async () => {
    writeFileSync(path, USUAL)
    fakePrograms({ cp: 'echo 192.0.2.1 printer >>"$2"' })
    await expect(writeHostNames(path, 'muster0', RACKS)).rejects.toThrow('another program keeps writing')
    expect(text()).toBe(USUAL + '192.0.2.1 printer\n'.repeat(5))
    expect(readdirSync(directory)).toEqual(['hosts'])
  })

  it.each([
    ['`cp` is missing', true],
    ['it did not exist', false],
  ])('is readable by all users under a strict umask if %s', async (_, exists) => {
    if (exists) writeFileSync(path, '', { mode: 0o644 })
    fakePrograms({})
    const umask = process.umask(0o077)
    onTestFinished(() => void process.umask(umask))

    await writeHostNames(path, 'muster0', RACKS)
    expect([text(), statSync(path).mode & 0o777]).toEqual([LINES, 0o644])
  })

  it.each([
    ['is a regular file', 'true', 'disk/hosts'],
    ['is a bind mount', 'mount --bind disk/hosts hosts', 'hosts'],
  ])('keeps its content if the disk is full and the file %s', { tags: ['root'] }, async (_, mount, file) => {
    writeFileSync(path, USUAL + LINES)
    const module = join(import.meta.dirname, '../../../src/host/net/hosts-file.ts')
    const work = `import { writeHostNames } from '${module}'
      const names = Array(3000).fill(${JSON.stringify(RACKS[1])})
      await writeHostNames('${file}', 'muster0', names).catch(({ code }) => console.log(code))`
    const script = `mkdir disk; mount -t tmpfs -o size=1 none disk; cp hosts disk; ${mount}
      "$0" --input-type=module -e "$1"; ls -A disk; cat disk/hosts`

    const run = execa({ cwd: directory, stripFinalNewline: false })
    const { stdout } = await run('unshare', ['--mount', 'sh', '-ec', script, process.execPath, work])
    expect(stdout).toBe(`ENOSPC\nhosts\n${USUAL}${LINES}`)
  })

  it('keeps its content if a directory is in the place of the temporary file', async () => {
    writeFileSync(path, USUAL)
    mkdirSync(join(directory, '.hosts.muster0'))
    await expect(writeHostNames(path, 'muster0', RACKS)).rejects.toThrow(
      'EISDIR: illegal operation on a directory, open',
    )
    expect(text()).toBe(USUAL)
  })

  it('is not rewritten if it is already correct', async () => {
    writeFileSync(path, USUAL + LINES)
    const before = statSync(path).ino
    expect(await writeHostNames(path, 'muster0', RACKS)).toBe(false)
    expect(statSync(path).ino).toBe(before)
  })

  it('is created if it is missing', async () => {
    await writeHostNames(path, 'muster0', RACKS)
    expect(text()).toBe(LINES)
  })

  it('stays a symbolic link if it was one', async () => {
    writeFileSync(join(directory, 'real'), USUAL)
    symlinkSync('real', path)
    await writeHostNames(path, 'muster0', RACKS)
    expect(readlinkSync(path)).toBe('real')
    expect(text()).toBe(USUAL + LINES)
  })

  it('is not created over a dangling symbolic link', async () => {
    symlinkSync('nowhere', path)
    await expect(writeHostNames(path, 'muster0', RACKS)).rejects.toThrow('EEXIST')
    expect(readlinkSync(path)).toBe('nowhere')
  })

  it.each([
    ['is a bind mount, as in a container', 'mount --bind "$2" "$1/hosts"'],
    [
      'is a bind mount in a read-only directory',
      'mount --bind -o ro "$1" "$1" && mount --bind "$2" "$1/hosts"',
    ],
  ])('is written in place if it %s', { tags: ['root'] }, async (_, mounts) => {
    const other = `${directory}.other`
    onTestFinished(() => rmSync(other))
    writeFileSync(path, '')
    writeFileSync(other, `${USUAL}${LINES}${LINES}`)
    const module = join(import.meta.dirname, '../../../src/host/net/hosts-file.ts')
    const work = `import { writeHostNames } from '${module}'
      await writeHostNames(process.argv[1], 'muster0', ${JSON.stringify(RACKS)})`
    const script = `${mounts} && exec "$3" --input-type=module -e "$4" "$1/hosts"`
    await execa('unshare', ['--mount', 'sh', '-c', script, 'sh', directory, other, process.execPath, work])
    expect(readFileSync(other, 'utf8')).toBe(USUAL + LINES)
  })
})

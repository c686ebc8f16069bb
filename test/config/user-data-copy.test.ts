import { beforeEach, describe, expect, it } from 'vitest'
import { type NodeConfig, readConfig } from '../../src/config.ts'
import { type Files, TOKEN, testFiles, tokenFor } from './config-files.ts'

let files: Files
beforeEach(() => {
  files = testFiles()
})

/** Writes the user data in the layout that cloud-init uses. */
const writeCopy = (yaml = `muster:\n    token: ${TOKEN}\nruncmd:\n- date\n`): string =>
  files.write(
    'var/lib/cloud/instance/cloud-config.txt',
    `#cloud-config\n\n# from 1 files\n# part-001\n\n---\n${yaml}...\n`,
  )

const read = (env: Record<string, string> = {}): NodeConfig =>
  readConfig({ files: [], env, flags: {}, root: files.directory })

describe('the `muster:` block in cloud-init’s cached user data', () => {
  it('is used as muster’s configuration if the machine has no other configuration', () => {
    const sources = [writeCopy()]
    expect(read()).toMatchObject({ sources, settings: { expect: 3 }, warnings: [] })
  })

  it.each(['etc/muster/a.yaml', 'oem/a.yaml'])('is ignored if the configuration file /%s exists', (name) => {
    writeCopy()
    const sources = [files.write(name, `#cloud-config\nmuster: {token: ${tokenFor(5)}}`)]
    expect(read()).toMatchObject({ sources, settings: { expect: 5 } })
  })

  it('is ignored if MUSTER_TOKEN_FILE is set', () => {
    writeCopy()
    expect(read({ MUSTER_TOKEN_FILE: files.write('token', tokenFor(5)) }).sources).toEqual([])
  })

  it.each([
    ['muster.yaml', 'muster: [', 'is not valid YAML'],
    ['muster.conf', `muster: {token: ${tokenFor(5)}}`, 'does not end in .yaml'],
    ['extra.yaml', 'muster: {discovery: {mdns: false}}', 'cloud-config.txt: muster: is ignored, because'],
  ])(
    'does not hide an error in /etc/muster/%s: loading the configuration still fails',
    (name, text, message) => {
      writeCopy()
      files.write(`etc/muster/${name}`, text)
      expect(read).toThrow(message)
    },
  )

  it('is rejected with the cached file’s path and the line number if the block has an unknown key', () => {
    const copy = writeCopy('muster:\n    tokn: x\n')
    expect(read).toThrow(`${copy}:8: muster.tokn`)
  })

  it('is required if the machine has no configuration files: without the block, loading fails with "no configuration found"', () => {
    writeCopy('k3s:\n    enabled: true\n')
    expect(read).toThrow('no configuration found')
  })
})

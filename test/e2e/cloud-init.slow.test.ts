/** Debian's cloud-init is unpacked, not installed. */
import { execFileSync } from 'node:child_process'
import { chmodSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import { parse } from 'yaml'
import { read, TOKEN } from '../config/config-files.ts'
import { putFile, useSharedDirectory } from '../directories.ts'

const EXAMPLE = join(import.meta.dirname, '../../config/cloud-config.yaml')
const PACKAGES = [
  'cloud-init',
  ...['attr', 'certifi', 'chardet', 'configobj', 'idna', 'jinja2', 'json-pointer', 'jsonpatch', 'jsonschema'],
  ...['markupsafe', 'netifaces', 'oauthlib', 'pyrsistent', 'requests', 'serial', 'six', 'urllib3', 'yaml'],
].map((name) => (name === 'cloud-init' ? name : `python3-${name}`))

const directory = useSharedDirectory()
beforeAll(() => {
  // apt downloads as an unprivileged user.
  chmodSync(directory, 0o777)
  execFileSync('apt-get', ['download', '-q', ...PACKAGES], { cwd: directory, stdio: 'ignore' })
  for (const file of readdirSync(directory))
    execFileSync('dpkg-deb', ['-x', join(directory, file), directory])
})

const python = (...args: readonly string[]): string =>
  execFileSync('/usr/bin/python3', args, {
    cwd: directory,
    encoding: 'utf8',
    env: { PYTHONPATH: join(directory, 'usr/lib/python3/dist-packages'), LC_ALL: 'C.UTF-8' },
  })

it('muster’s example user data passes cloud-init’s schema validation', () => {
  expect(python('-m', 'cloudinit.cmd.main', 'schema', '--config-file', EXAMPLE)).toMatch(/^Valid/)
  // Releases newer than Debian 12's reject unknown keys, including `muster`.
  const known = join(directory, 'usr/lib/python3/dist-packages/cloudinit/config/schemas')
  const schema = readFileSync(join(known, 'schema-cloud-config-v1.json'), 'utf8')
  for (const key of Object.keys(parse(readFileSync(EXAMPLE, 'utf8')) as object))
    expect(schema).toContain(`"${key}": {`)
})

it('cloud-init writes a valid muster configuration from the example user data', () => {
  const script = putFile(
    join(directory, 'write.py'),
    `import sys, yaml
from cloudinit.config.cc_write_files import write_files
files = yaml.safe_load(open(sys.argv[1]))["write_files"]
for each in files:
    each["path"] = sys.argv[2] + each["path"]
write_files("write_files", files, "root:root")
`,
  )
  const withToken = readFileSync(EXAMPLE, 'utf8').replaceAll('muster1…', TOKEN)
  python(script, putFile(join(directory, 'user-data'), withToken), directory)
  const written = join(directory, 'etc/muster/muster.yaml')
  expect(statSync(written).mode & 0o777).toBe(0o600)
  const config = read([], { root: directory })
  expect(config.sources).toEqual([written])
  expect(config.settings).toMatchObject({ expect: 3 })
  expect(config.warnings).toEqual([])
})

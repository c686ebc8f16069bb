/** Applies a folder whose files the real sops and age have encrypted. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Screen } from '../../cli/run.ts'
import { leaveOut } from '../../left-out.ts'
import { APP, commandsOf, exits, FLEET, newKey, setUp } from './fake-fleet.ts'

const TOOLS = process.env.APP_TOOLS ?? ''
const tool = (name: string, ...args: string[]): string =>
  execFileSync(join(TOOLS, name), args, { encoding: 'utf8', stdio: 'pipe' })

if (TOOLS === '') leaveOut('an encrypted fleet folder', 'APP_TOOLS')
else
  it('`sites apply` decrypts fleet.yaml, settings and manifests without showing their values, and only revokes keys without the age key', async () => {
    const { a, folder, write, apply } = await setUp()
    const keyFile = join(folder, 'age.txt')
    tool('age-keygen', '-o', keyFile)
    const recipient = /age1\w+/.exec(readFileSync(keyFile, 'utf8'))?.[0]
    const encrypt = (name: string, text: string, keys: string): void => {
      write(name, text)
      tool(
        'sops',
        '--encrypt',
        '--in-place',
        `--age=${recipient}`,
        `--encrypted-regex=${keys}`,
        join(folder, name),
      )
    }
    encrypt(
      'fleet.yaml',
      `${FLEET}sites: {a: {settings: {distribution: {env: {PIN: inline-4711}}}}}`,
      '^PIN$',
    )
    encrypt(
      'common.yaml',
      'muster: {volume_backups: never, distribution: {env: {CODE: file-4711}}}',
      '^CODE$',
    )
    encrypt('till.yaml', `${APP}data: {word: manifest-4711}`, '^data$')

    const env = { PATH: TOOLS, HOME: folder }
    expect([await apply('--yes', new Screen(), env), commandsOf(a)]).toEqual([exits(2, 'fleet.yaml'), ''])
    const result = await apply('--yes --diff --only a', new Screen(), { ...env, SOPS_AGE_KEY_FILE: keyFile })
    expect(result).toMatchObject({ code: 0, stdout: expect.stringContaining('+ data.word: [secret]') })
    expect(JSON.stringify(result)).not.toContain('4711')
    expect(a.settings.k3s?.server.env).toEqual({ CODE: 'file-4711', PIN: 'inline-4711' })
    expect(a.manifestOf('till')).toContain('manifest-4711')

    const stolen = newKey(a)
    a.settings = { ...a.settings, operators: [...a.settings.operators, stolen] }
    write('fleet.yaml', `${readFileSync(join(folder, 'fleet.yaml'), 'utf8')}revoked: [${stolen}]\n`)
    expect(await apply('--yes', new Screen(), env)).toEqual(exits(2, 'a: the revoked keys are removed'))
    expect(a.settings.operators).not.toContain(stolen)
  })

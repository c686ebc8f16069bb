/** Runs one function of config/debian/finish.sh on a scratch /boot, with a fake mkinitramfs. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { useEmptyDirectory } from '../../directories.ts'

const SCRIPT = readFileSync(join(import.meta.dirname, '../../../config/debian/finish.sh'), 'utf8')
const FUNCTIONS = SCRIPT.slice(SCRIPT.indexOf('make_initrd() {'), SCRIPT.lastIndexOf('main "$@"'))
const directory = useEmptyDirectory()

async function makeInitrd(content: string): Promise<string> {
  const fakes = `command() { false; }; mkinitramfs() { echo ${content} >"$2"; }`
  const script = `${FUNCTIONS.replaceAll('/boot/', './')}\n${fakes}; release=6.12; make_initrd`
  return (await execa('sh', ['-euc', script], { cwd: directory })).stdout
}

it('`image finish` says how to keep updates small only if it has replaced the initrd', async () => {
  expect(await makeInitrd('base')).toBe('kernel: 6.12')
  expect(await makeInitrd('base')).toBe('kernel: 6.12')
  expect(await makeInitrd('with-udev-rule')).toMatch(/initrd was rebuilt.* 1 MiB .*\n.*before the lines/)
})

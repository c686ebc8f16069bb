/** The example files from docs/cloud-config.md, with test values in place of the placeholders. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { TOKEN } from '../config-files.ts'

export const SSH_KEY =
  'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGd0cGxhaW50ZXN0a2V5b2Zub2JvZHlhdGFsbDEy anna@laptop'
export const HEAD = `#cloud-config\nmuster: {token: ${TOKEN}}\n`

const page = readFileSync(join(import.meta.dirname, '../../../docs/cloud-config.md'), 'utf8')
const [three = '', stacked = ''] = [...page.matchAll(/^```yaml\n(.*?)^```/gms)].map(([, text]) => text)

export const THREE_MACHINES = three.replace('muster1…', TOKEN).replace(/ssh-ed25519 .*/, SSH_KEY)
export const BOND_AND_WIFI = `${HEAD}${stacked}`

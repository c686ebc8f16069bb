/**
 * The documented commands that the end-to-end tests run. This separate module lets `npm test` check that they exist.
 */
import { command, shownFile } from '../../lab/manual/pages.ts'

const BARE_METAL = 'docs/bare-metal.md'

export const SHOP_FILE = shownFile(BARE_METAL, 'token:')

export const SCENARIO = {
  newToken: command('docs/getting-started.md', 'muster token new'),
  build: command(BARE_METAL, 'sudo muster image build machines.yaml'),
  serve: command(BARE_METAL, 'sudo muster image serve'),
  kubeconfig: command(BARE_METAL, 'muster --cluster shop-12 kubeconfig'),
  upgrade: command('docs/upgrades.md', 'sudo muster image build machines.yaml &&'),
}

/**
 * The documented commands that the end-to-end tests run. This separate module lets `npm test` check that they exist.
 */
import { command, shownFile } from '../../lab/manual/pages.ts'

const TUTORIAL = 'docs/getting-started.md'

export const SHOP_FILE = shownFile('docs/new-machines.md', 'token:')

export const SCENARIO = {
  newToken: command(TUTORIAL, 'muster token new'),
  build: command(TUTORIAL, 'sudo muster image build machines.yaml'),
  serve: command(TUTORIAL, 'sudo muster image serve'),
  kubeconfig: command(TUTORIAL, 'muster --cluster shop-12 kubeconfig'),
  upgrade: command(TUTORIAL, 'sudo muster image build machines.yaml &&'),
}

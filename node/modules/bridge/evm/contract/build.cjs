// Compiles Bridge.sol to Bridge.json, and the contracts of the tests. `make contract` runs it.
// With --check it writes nothing, and fails if a committed file differs. With names of files it compiles those.
const solc = require('solc'), fs = require('fs'), path = require('path'), crypto = require('crypto')
const check = process.argv.includes('--check')
const tests = path.join(__dirname, '../../../../test/bridge/evmtest/contracts')
const given = process.argv.slice(2).filter(a => a.endsWith('.sol'))
const files = given.length ? given : [path.join(__dirname, 'Bridge.sol'), ...fs.readdirSync(tests).filter(f => f.endsWith('.sol')).sort().map(f => path.join(tests, f))]

for (const file of files) {
	const source = fs.readFileSync(file, 'utf8'), name = path.basename(file, '.sol')
	const out = JSON.parse(solc.compile(JSON.stringify({
		language: 'Solidity',
		sources: { [name]: { content: source } },
		settings: {
			optimizer: { enabled: true, runs: 1000 },
			evmVersion: 'cancun',
			metadata: { bytecodeHash: 'none', appendCBOR: false },
			outputSelection: { '*': { '*': ['abi', 'evm.bytecode.object', 'evm.deployedBytecode'] } },
		},
	})))
	for (const e of out.errors || []) console.error(e.formattedMessage)
	if ((out.errors || []).some(e => e.severity === 'error' || !given.length)) process.exit(1) // warnings, too
	const { abi, evm } = out.contracts[name][name]
	const artifact = JSON.stringify({
		solc: solc.version(),
		source: crypto.createHash('sha256').update(source).digest('hex'),
		code: evm.bytecode.object, // runs once, at deployment
		deployed: evm.deployedBytecode.object, // with zeros in place of immutable values
		immutables: Object.values(evm.deployedBytecode.immutableReferences || {}).flat().map(r => r.start),
		abi,
	}, null, '\t') + '\n'
	const target = file.replace(/\.sol$/, '.json')
	if (!check) fs.writeFileSync(target, artifact)
	else if (fs.readFileSync(target, 'utf8') !== artifact) {
		console.error(`${target} is not what ${name}.sol compiles to: run make contract`)
		process.exitCode = 1
	}
	console.log(`${name}: ${evm.deployedBytecode.object.length / 2} bytes, SHA-256 of the code ${crypto.createHash('sha256').update(evm.bytecode.object).digest('hex')}`)
}

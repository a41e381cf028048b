// Start with `pm2 start ecosystem.config.js`.
module.exports = {
  apps: [
    {
      name: 'validator',
      script: '/home/me/subnet/neurons/validator.py',
      interpreter: "/home/me/venv/bin/python3",
      cwd: '/home/me/subnet',
      args: `--netuid 21 --wallet.name owner --wallet.hotkey hot ` + '--subtensor.network finney --note "two words"',
      env: { WORKERS: 4, 'PRICE': '$5' },
      env_production: { WORKERS: 16 },
      min_uptime: '5m', /* as the subnet recommends */
      max_restarts: 5,
      restart_delay: 5000,
    },
    { name: 'updater', script: 'scripts/update.sh', interpreter: 'bash', args: ['--every', '60'] },
  ],
};

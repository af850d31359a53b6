from informer.controller import Manager

manager = Manager("websites", leader_election=True, lazy_api=True)
